package submit

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
)

var update = flag.Bool("update", false, "rewrite docs/reference/job-options.md from the table")

const referencePath = "../../../../docs/reference/job-options.md"

// referenceIntro uses ' for backticks.
const referenceIntro = `# Job options

<!-- Generated: go test ./cmd/internal/slurm/submit -run TestReference -update -->

The options of 'sbatch', 'srun', 'salloc', 'muster submit' ("submit") and 'muster run' ("run"). A man page, such as
'man muster-sbatch', lists those of one command alphabetically. The other Slurm commands have [their own page](slurm-options.md).

- **Commands.** "all" stands for these five commands, and "Slurm" for the first three.
- **Status.** An option works as in Slurm 24.11, unless its row says **Unlike Slurm** or **No effect**. The last two tables have the options
  that are [ignored with a warning](#ignored-with-a-warning) or [refused](#refused-options). Options marked † are not in Slurm.
- **Variable.** '*_QOS' stands for 'SBATCH_QOS' in 'sbatch', 'SALLOC_QOS' in 'salloc' and 'SLURM_QOS' in 'srun'. Only 'srun' reads names that
  begin with 'SLURM' or 'SRUN', unless the row says otherwise; all three read 'PYXIS_' names. Of two variables, the first wins.
  The command line overrides variables, which override '#SBATCH' directives.
- **Per.** In a heterogeneous job ('sbatch A : B'), an option marked "job" may differ between components. In a
  heterogeneous step ('srun A : B'), one marked "step" may differ between parts. Give all others first.
- **Derived values.** The Slurm commands set a missing '--nodes' to the length of '--nodelist', lower it to '--ntasks', and
  let '--ntasks' override '--ntasks-per-node'. The 'muster' commands send the numbers as given.
- **The 'muster' commands** read neither variables nor directives. Where they have their own name for an option, they accept the Slurm name too.
  Their switches take '=true' and '=false'; all their other options need a value.
`

func TestReferencePageIsCurrent(t *testing.T) {
	want := referencePage()
	if *update {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Error("docs/reference/job-options.md is stale; run: go test ./cmd/internal/slurm/submit -run TestReference -update")
	}
}

func referencePage() string {
	var page strings.Builder
	page.WriteString(strings.ReplaceAll(referenceIntro, "'", "`"))
	for _, s := range sections() {
		fmt.Fprintf(&page, "\n## %s\n\n| Option | Commands | Variable | Per | Meaning |\n|---|---|---|---|---|\n", s.title)
		var adviceAbove string
		for _, r := range s.rows {
			if r.help == "" {
				continue
			}
			advice := r.advice
			if advice != "" && advice == adviceAbove {
				r.advice = "as above"
			}
			adviceAbove = advice
			writeCells(&page, spellingCell(&r), commandsCell(r.commands), variablesCell(&r), scopeCell(r.scope), meaningCell(&r))
		}
	}
	page.WriteString("\n## Refused options\n\n| Options | Commands | Variables | Reason or alternative |\n|---|---|---|---|\n")
	for _, group := range groupRefusedRows() {
		var names, variables []string
		for _, r := range group {
			name := spellingCell(r)
			if len(r.tolerated) > 0 {
				name += " (except " + code(strings.Join(r.tolerated, "`, `")) + ")"
			}
			names = append(names, name)
			if r.env != "" {
				variables = append(variables, variablesCell(r))
			}
		}
		writeCells(&page, strings.Join(names, ", "), commandsCell(group[0].commands), strings.Join(variables, ", "), group[0].unsupported)
	}
	return page.String()
}

func writeCells(page *strings.Builder, cells ...string) {
	for _, cell := range cells {
		page.WriteString("| " + strings.ReplaceAll(cell, "|", `\|`) + " ")
	}
	page.WriteString("|\n")
}

// groupRefusedRows puts together the options that the same commands refuse for the same reason.
func groupRefusedRows() [][]*row {
	var groups [][]*row
	for _, r := range table() {
		if r.unsupported == "" {
			continue
		}
		i := slices.IndexFunc(groups, func(g []*row) bool { return g[0].unsupported == r.unsupported && g[0].commands == r.commands })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], r)
	}
	return groups
}

func code(text string) string {
	if text == "" {
		return ""
	}
	return "`" + text + "`"
}

func spellingCell(r *row) string {
	long := "--" + r.name
	switch {
	case r.arity() == option.Required:
		long += "=" + r.meta
	case r.meta != "":
		long += "[=" + r.meta + "]"
	}
	cell := code(long)
	if r.short != 0 {
		cell = code("-"+string(r.short)) + ", " + cell
	}
	if r.extension {
		cell += " †"
	}
	for _, alias := range table() {
		if alias.aliasOf != r.name || alias.help != "" {
			continue
		}
		cell += ", " + code("--"+alias.name)
		if alias.commands != r.commands && alias.name != r.muster.name {
			cell += " (" + commandsCell(alias.commands) + ")"
		}
	}
	if r.muster.name != "" {
		cell += " (muster: " + code("--"+r.muster.name) + ")"
	}
	return cell
}

func commandsCell(commands Command) string {
	if commands == allCommands {
		return "all"
	}
	if commands == slurmCommands {
		return "Slurm"
	}
	var names []string
	for _, c := range []Command{Sbatch, Srun, Salloc, MusterSubmit, MusterRun} {
		if c.isIn(commands) {
			names = append(names, strings.TrimPrefix(commandNames[c], "muster "))
		}
	}
	return strings.Join(names, ", ")
}

func variablesCell(r *row) string {
	switch {
	case r.sharedEnv:
		return code(r.env) + "; all three read " + code(r.variables(Srun))
	case r.srunEnv != "":
		return code(r.srunEnv) + ", " + code(r.env)
	default:
		return code(r.env)
	}
}

func scopeCell(s scope) string {
	var words []string
	if s&perComponent != 0 {
		words = append(words, "job")
	}
	if s&perStepPart != 0 && s&notInStep == 0 {
		words = append(words, "step")
	}
	return strings.Join(words, ", ")
}

func meaningCell(r *row) string {
	sentences := []string{r.help}
	if r.harmless != "" {
		sentences = append(sentences, "**No effect:** "+r.harmless)
	}
	if r.advice != "" {
		sentences = append(sentences, "Ignored: "+r.advice)
	}
	if difference := describeDifference(r); difference != "" {
		sentences = append(sentences, difference)
	}
	if r.muster.help != "" {
		sentences = append(sentences, "**muster:** "+r.muster.help)
	}
	sentences[0] = strings.ReplaceAll(sentences[0], "*", `\*`)
	return strings.Join(sentences, ". ")
}

// describeDifference names the commands only if the difference does not hold for all Slurm commands that take the option.
func describeDifference(r *row) string {
	var differing Command
	var note string
	for _, c := range []Command{Sbatch, Srun, Salloc} {
		if found := slurmtest.FindDifference(commandNames[c], r.name); found != "" && c.isIn(r.commands) {
			differing, note = differing|c, found
		}
	}
	switch differing {
	case 0:
		return ""
	case r.commands & slurmCommands:
		return "**Unlike Slurm:** " + note
	default:
		return "**Unlike Slurm** (" + commandsCell(differing) + "): " + note
	}
}
