package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const updateReferences = "make build && go test ./e2e/interfaces/manual -run TestReferences -update"

// references are the pages that consist of the programs' help. In an introduction, ~ stands for a backquote.
var references = []struct {
	page, title, introduction string
	programs                  []string
}{
	{
		page: "docs/reference/muster.md", title: "The muster command", programs: []string{"muster"},
		introduction: `This page has the help of every subcommand of ~muster~. A subcommand also takes the global flags ~--json~, ~--socket~
and ~--timeout~, which the first section describes. Flags that several commands share are described at the first of them.
For the Slurm commands, see [job options](job-options.md) and [the other options](slurm-options.md).`,
	},
	{
		page: "docs/reference/daemons.md", title: "The daemons", programs: []string{"muster-controller", "muster-agent"},
		introduction: `This page has the help of [the controller](#muster-controller) and [the agent](#muster-agent).
~muster init~ and ~muster join~ [set both up](../operator/install.md), so you seldom run them by hand.
The names of a daemon's options are also the keys of its configuration file.
Settings of the whole cluster are in the [cluster file](../operator/configuration.md) instead.`,
	},
}

var (
	switchValues = regexp.MustCompile(`\[=true\|false\]`)
	// listedCommand matches a subcommand and its summary in a help text.
	listedCommand = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*) +[A-Z][a-z]`)
	// commonFlag matches the flags that every subcommand of muster inherits or gets from cobra.
	commonFlag = regexp.MustCompile(`(?m)^ +(-h, --help|--json +print JSON$|--socket socket|--timeout .*MUSTER_TIMEOUT).*\n`)
	// subcommandList matches the list of the sections that follow anyway, and cobra's last line.
	subcommandList = regexp.MustCompile(`(?m)^Available Commands:\n(  .*\n)+|^Use ".* for more information about a command\.`)
	// bareUsage matches a usage line that names no argument, and so repeats the section's title.
	bareUsage = regexp.MustCompile(`(?m)^  muster[a-z -]* \[(flags|command)\]\n`)
	// describedFlag matches a flag with its description, which may go on in further lines. The group is the flag's name.
	describedFlag = regexp.MustCompile(`(?m)^(?:  |      |  -\w, )(--[a-z0-9-]+).*\n(?: {7,}\S.*\n)*`)
	// emptyHeading matches a heading whose lines were all left out.
	emptyHeading = regexp.MustCompile(`(?m)^(Usage|Options|(Global )?Flags):\n(\n|\z)`)
	blankLines   = regexp.MustCompile(`\n{3,}`)
)

// jobCommands have their flags in the page of job options, which is generated from the same table.
var jobCommands = []string{"muster submit", "muster run"}

func TestReferencesShowTheProgramsHelp(t *testing.T) {
	for _, reference := range references {
		want := fmt.Sprintf("# %s\n\n<!-- Generated: %s -->\n\n%s\n",
			reference.title, updateReferences, strings.ReplaceAll(reference.introduction, "~", "`"))
		for _, program := range reference.programs {
			// `muster cluster upgrade` has the program's version as a default.
			version := strings.Fields(runIsolated(t, program+" version"))[1]
			want += strings.ReplaceAll(describeCommand(t, program, flagOrigins{}),
				"(default "+strconv.Quote(version)+")", "(default: the version of this program)")
		}
		path := filepath.Join(repository, reference.page)
		if *update {
			must(t, os.WriteFile(path, []byte(want), 0o644))
		}
		got, err := os.ReadFile(path)
		must(t, err)
		if string(got) != want {
			t.Errorf("%s is stale; run: %s", reference.page, updateReferences)
		}
	}
}

// describeCommand returns a section with a command's help, and one for each subcommand that the help lists.
func describeCommand(t *testing.T, command string, origins flagOrigins) string {
	// The page shows a switch by its name alone.
	help := switchValues.ReplaceAllStringFunc(runIsolated(t, command+" --help"), func(s string) string { return strings.Repeat(" ", len(s)) })
	_, usage, _ := strings.Cut(help, "Usage:")
	if !strings.Contains(usage, command) {
		t.Fatalf("%s has no help of its own:\n%s", command, help)
	}
	depth := strings.Count(command, " ")
	if depth > 0 {
		for _, repeated := range []*regexp.Regexp{commonFlag, subcommandList, bareUsage} {
			help = repeated.ReplaceAllString(help, "")
		}
	}
	help, references := origins.replaceSharedFlags(command, help)
	if slices.Contains(jobCommands, command) {
		help = describedFlag.ReplaceAllString(help, "")
		references = "\n[Job options](job-options.md) lists the flags.\n"
	}
	help = blankLines.ReplaceAllString(emptyHeading.ReplaceAllString(help, ""), "\n\n")
	section := fmt.Sprintf("\n##%s %s\n\n```text\n%s\n```\n%s", strings.Repeat("#", depth), command, strings.TrimSpace(help), references)
	for _, match := range listedCommand.FindAllStringSubmatch(usage, -1) {
		if name := match[1]; name != "help" {
			section += describeCommand(t, command+" "+name, origins)
		}
	}
	return section
}

// flagOrigins maps the text of a flag to the command under which the page first shows it.
type flagOrigins map[string]string

// replaceSharedFlags takes the flags that an earlier command has described out of help, and returns links in their place.
// A single such flag stays, because a link would be no shorter.
func (origins flagOrigins) replaceSharedFlags(command, help string) (shortened, references string) {
	var earlier []string
	shared := map[string][][]string{}
	for _, match := range describedFlag.FindAllStringSubmatch(help, -1) {
		text := strings.Join(strings.Fields(match[0]), " ")
		origin, isKnown := origins[text]
		if !isKnown {
			origins[text] = command
			continue
		}
		if shared[origin] == nil {
			earlier = append(earlier, origin)
		}
		shared[origin] = append(shared[origin], match)
	}
	for _, origin := range earlier {
		if len(shared[origin]) == 1 {
			continue
		}
		var names []string
		for _, match := range shared[origin] {
			help = strings.Replace(help, match[0], "", 1)
			names = append(names, "`"+match[1]+"`")
		}
		references += fmt.Sprintf("\nAs for [%s](#%s): %s.\n", origin, strings.ReplaceAll(origin, " ", "-"), strings.Join(names, ", "))
	}
	return help, references
}

// runIsolated runs a program of bin without the caller's variables, home or agent, which would change its defaults.
func runIsolated(t *testing.T, command string) string {
	words := strings.Fields(command)
	process := exec.Command(filepath.Join(cluster.Bin(t), words[0]), words[1:]...)
	process.Dir = t.TempDir()
	process.Env = []string{"HOME=" + process.Dir, "MUSTER_AGENT_SOCKET=" + filepath.Join(process.Dir, "no-agent")}
	output, err := process.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, output)
	}
	return string(output)
}
