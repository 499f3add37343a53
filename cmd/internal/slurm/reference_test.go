package slurm

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sacct"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sacctmgr"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sattach"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sbcast"
	"github.com/muster-hpc/muster/cmd/internal/slurm/scancel"
	"github.com/muster-hpc/muster/cmd/internal/slurm/scontrol"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sdiag"
	"github.com/muster-hpc/muster/cmd/internal/slurm/seff"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sinfo"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sprio"
	"github.com/muster-hpc/muster/cmd/internal/slurm/squeue"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sreport"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sshare"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sstat"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
)

var update = flag.Bool("update", false, "rewrite the option reference and the man pages")

const (
	updateCommand = "go test ./cmd/internal/slurm -run TestReference -update"
	optionsPage   = "../../../docs/reference/slurm-options.md"
	manDir        = "../../../ops/deploy/files/man"
)

// optionTables has every command. One that is refused as a whole has no options.
var optionTables = map[string]*option.Table{
	"sacct": sacct.Table(), "sacctmgr": sacctmgr.Table(), "salloc": submit.Salloc.Table(), "sattach": sattach.Table(),
	"sbatch": submit.Sbatch.Table(), "sbcast": sbcast.Table(), "scancel": scancel.Table(), "scontrol": scontrol.Table(),
	"sdiag": sdiag.Table(), "seff": seff.Table(), "sinfo": sinfo.Table(), "sprio": sprio.Table(), "squeue": squeue.Table(),
	"sreport": sreport.Table(), "srun": submit.Srun.Table(), "sshare": sshare.Table(), "sstat": sstat.Table(), "strigger": {},
}

// manual is what is documented of a command.
type manual struct {
	name, synopsis string
	// description is the text between the synopsis and the options in --help.
	description string
	options     []option.Option
}

func readManuals(t *testing.T) []manual {
	t.Helper()
	var manuals []manual
	for _, name := range Names() {
		table := optionTables[name]
		if table == nil {
			t.Fatalf("add %s to optionTables", name)
		}
		var help strings.Builder
		listCommands()[name](t.Context(), &session.Session{Program: name, Args: []string{"--help"}, Stdout: &help, Stderr: &help})
		m := manual{name: name, synopsis: name, description: strings.TrimPrefix(help.String(), name+": "), options: slices.Clone(table.Options)}
		if usage, hasUsage := strings.CutPrefix(help.String(), "Usage: "); hasUsage {
			m.synopsis, m.description, _ = strings.Cut(usage, "\n\n")
			m.description, _, _ = strings.Cut(m.description, "\n\n  -")
			m.description, _, _ = strings.Cut(m.description, "\n\n      --")
		}
		m.synopsis, m.description = strings.TrimSpace(m.synopsis), strings.TrimSpace(m.description)
		slices.SortStableFunc(m.options, func(a, b option.Option) int {
			return strings.Compare(strings.TrimLeft(a.Spelled(), "-"), strings.TrimLeft(b.Spelled(), "-"))
		})
		manuals = append(manuals, m)
	}
	return manuals
}

// describe returns "works", "differs" or "refused", and what the option does or why it is refused.
func (m manual) describe(o option.Option) (status, text string) {
	if i := slices.IndexFunc(m.options, func(p option.Option) bool { return o.Same != "" && p.Long == o.Same }); i >= 0 {
		status, _ = m.describe(m.options[i])
		if o.Help == "" {
			return status, "same as --" + o.Same
		}
		return status, o.Help
	}
	switch {
	case o.Refused != "" && len(o.Only) > 0:
		return "refused", o.Refused + " (accepted: " + strings.Join(o.Only, ", ") + ")"
	case o.Refused != "":
		return "refused", o.Refused
	case o.Harmless != "":
		return "differs", o.Help + ". No effect: " + o.Harmless
	}
	if note := slurmtest.FindDifference(m.name, o.Long); note != "" {
		return "differs", o.Help + ". Unlike Slurm: " + note
	}
	return "works", o.Help
}

// spellings returns the option's short and long form.
func spellings(o option.Option) []string {
	var forms []string
	if o.Short != 0 && o.Long != "" {
		forms = append(forms, "-"+string(o.Short))
	}
	switch {
	case o.Meta == "" || o.Arity == option.None:
		return append(forms, o.Spelled())
	case o.Arity == option.Optional:
		return append(forms, o.Spelled()+"[="+o.Meta+"]")
	case o.Long == "":
		return append(forms, o.Spelled()+" "+o.Meta)
	}
	return append(forms, o.Spelled()+"="+o.Meta)
}

const optionsIntro = `# Options of the Slurm commands

<!-- Generated: ` + updateCommand + ` -->

The options of ~sbatch~, ~srun~ and ~salloc~ are in [Job options](job-options.md). This page has those of the other Slurm commands.
Each command also has a man page, such as ~man muster-squeue~.

An option works as in Slurm 24.11, unless its row says "Unlike Slurm", "No effect" or "Refused". Its variables follow it in parentheses.
[Differences from Slurm](../user/slurm-differences.md) covers behavior that belongs to no single option.
`

// sharedOptions mean the same in most commands that have them, so the page describes them in one table.
var sharedOptions = []string{"help", "usage", "version", "verbose", "clusters", "federation", "local", "sibling", "json", "yaml"}

func markdownReference(manuals []manual) string {
	var summary, sections strings.Builder
	var shared sharedRows
	for _, m := range manuals {
		if len(m.options) == 0 {
			fmt.Fprintf(&sections, "\n## %s\n\nRefused: %s.\n", m.name, m.description)
			continue
		}
		target := "job-options.md" // The test of package submit writes that page.
		if !slices.Contains([]string{"sbatch", "srun", "salloc"}, m.name) {
			target = "#" + m.name
			fmt.Fprintf(&sections, "\n## %s\n\n| Option | Meaning |\n|---|---|\n%s", m.name, m.markdownRows(&shared))
		}
		counts := map[string]int{}
		for _, o := range m.options {
			status, _ := m.describe(o)
			counts[status]++
		}
		fmt.Fprintf(&summary, "| [%s](%s) | %d | %d | %d |\n", m.name, target, counts["works"], counts["differs"], counts["refused"])
	}
	return strings.ReplaceAll(optionsIntro, "~", "`") + "\n| Command | Works | Differs | Refused |\n|---|---|---|---|\n" + summary.String() +
		"\n## Shared options\n\n| Option | Commands | Meaning |\n|---|---|---|\n" + shared.markdown() + sections.String()
}

// markdownRows returns the rows of the command's own options, and adds the others to shared. A synonym joins the row of its option.
func (m manual) markdownRows(shared *sharedRows) string {
	var rows strings.Builder
	for _, o := range m.options {
		if isSynonym(o) {
			continue
		}
		forms, variables := spellings(o), o.Env
		for _, other := range m.options {
			if isSynonym(other) && other.Same == o.Long {
				forms, variables = append(forms, spellings(other)...), variables+","+other.Env
			}
		}
		var inParentheses string
		if names := strings.Fields(strings.ReplaceAll(variables, ",", " ")); len(names) > 0 {
			inParentheses = " (" + code(names) + ")"
		}
		status, text := m.describe(o)
		if status == "refused" {
			text = "Refused: " + text
		}
		text = strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`, "[", `\[`).Replace(text)
		if slices.Contains(sharedOptions, o.Long) {
			shared.add(code(forms), text, m.name+inParentheses)
		} else {
			fmt.Fprintf(&rows, "| %s%s | %s |\n", code(forms), inParentheses, text)
		}
	}
	return rows.String()
}

func isSynonym(o option.Option) bool { return o.Same != "" && o.Help == "" }

func code(words []string) string {
	return "`" + strings.ReplaceAll(strings.Join(words, "`, `"), "|", `\|`) + "`"
}

// sharedRow is an option that several commands spell and describe alike.
type sharedRow struct {
	forms, text string
	commands    []string
}

type sharedRows []sharedRow

func (rows *sharedRows) add(forms, text, command string) {
	i := slices.IndexFunc(*rows, func(r sharedRow) bool { return r.forms == forms && r.text == text })
	if i < 0 {
		i, *rows = len(*rows), append(*rows, sharedRow{forms: forms, text: text})
	}
	(*rows)[i].commands = append((*rows)[i].commands, command)
}

// markdown returns the rows in the order of their long names.
func (rows sharedRows) markdown() string {
	longName := func(r sharedRow) string { return r.forms[strings.Index(r.forms, "--"):] }
	slices.SortStableFunc(rows, func(a, b sharedRow) int { return strings.Compare(longName(a), longName(b)) })
	var text strings.Builder
	for _, r := range rows {
		fmt.Fprintf(&text, "| %s | %s | %s |\n", r.forms, strings.Join(r.commands, ", "), r.text)
	}
	return text.String()
}

// roff escapes text. The zero-width character keeps a line from being read as a request.
func roff(text string) string {
	return `\&` + strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "\n", "\n.br\n\\&").Replace(text)
}

func manPage(m manual) string {
	var page strings.Builder
	fmt.Fprintf(&page, ".\\\" Generated: %s\n.TH MUSTER\\-%s 1 \"\" Muster \"Muster Manual\"\n.nh\n.ad l\n", updateCommand, strings.ToUpper(m.name))
	fmt.Fprintf(&page, ".SH NAME\nmuster\\-%s \\- Muster's %[1]s command\n", m.name)
	fmt.Fprintf(&page, ".SH SYNOPSIS\n%s\n.SH DESCRIPTION\n%s\n", roff(m.synopsis), roff(m.description))
	var accepted, refused strings.Builder
	for _, o := range m.options {
		status, text := m.describe(o)
		section := &accepted
		if status == "refused" {
			section = &refused
		}
		if o.Env != "" {
			text += "\nVariable: " + strings.ReplaceAll(o.Env, ",", ", ")
		}
		fmt.Fprintf(section, ".TP\n\\fB%s\\fR\n%s\n", roff(strings.Join(spellings(o), ", ")), roff(text))
	}
	if accepted.Len() > 0 {
		page.WriteString(".SH OPTIONS\n" + accepted.String())
	}
	if refused.Len() > 0 {
		page.WriteString(".SH REFUSED OPTIONS\n" + refused.String())
	}
	page.WriteString(".SH SEE ALSO\n.BR muster (1),\nand\n.I share/doc/muster/docs/user/slurm\\-differences.md\nunder the installation prefix.\n")
	return page.String()
}

func TestReferenceIsCurrent(t *testing.T) {
	manuals := readManuals(t)
	files := map[string]string{optionsPage: markdownReference(manuals)}
	for _, m := range manuals {
		files[filepath.Join(manDir, "muster-"+m.name+".1")] = manPage(m)
	}
	for path, want := range files {
		if *update {
			if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got, _ := os.ReadFile(path); string(got) != want {
			t.Errorf("%s is stale; run: %s", path, updateCommand)
		}
	}
}

func TestDifferencesNameAcceptedOptions(t *testing.T) {
	for _, d := range slurmtest.ListDifferences() {
		for _, command := range d.Commands {
			if !slices.ContainsFunc(optionTables[command].Options, func(o option.Option) bool { return o.Long == d.Option && o.Refused == "" }) {
				t.Errorf("%s does not accept --%s", command, d.Option)
			}
		}
	}
}

func TestManPagesAreValidRoff(t *testing.T) {
	if _, err := exec.LookPath("groff"); err != nil {
		t.Skip("needs groff")
	}
	for _, m := range readManuals(t) {
		groff := exec.Command("groff", "-man", "-Tutf8", "-ww", "-z")
		groff.Stdin = strings.NewReader(manPage(m))
		if out, err := groff.CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("%s: %v\n%s", m.name, err, out)
		}
	}
}
