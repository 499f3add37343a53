package srun

import (
	"cmp"
	"slices"
	"sort"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
)

// envProgram gives a part its own variables: a step has one environment, that of its first part.
const envProgram = "/usr/bin/env"

// checkPartOptions refuses an option of the whole step in a further part, unless the part only repeats the step's value.
func (r *run) checkPartOptions(line *option.Set, number int) error {
	for _, name := range line.Names() {
		switch {
		case submit.IsPerStepPart(name), !r.differsFromStep(line, name):
		case name == "output", name == "error", name == "export":
		case r.job == 0 && (name == "partition" || name == "time" || name == "job-name"): // of its component
		case name == "job-name":
			r.s.Line("warning: --job-name of part %d is ignored: the step has the name of its first part", number)
		default:
			return refused("--%s is for the whole step: give it before the first program, not in part %d", name, number)
		}
	}
	return nil
}

func (r *run) differsFromStep(line *option.Set, name string) bool {
	return line.Has(name) && (!r.options.Has(name) || line.Text(name) != r.options.Text(name))
}

func (r *run) namesOwnFiles(p piece) bool {
	return r.differsFromStep(p.line, "output") || r.differsFromStep(p.line, "error")
}

// addPartFiles reads --output and --error of a further part.
func (r *run) addPartFiles(line *option.Set) error {
	stdout, err := r.readPartFile(line, "output")
	if err != nil {
		return err
	}
	stderr, err := r.readPartFile(line, "error")
	if err != nil {
		return err
	}
	if !line.Has("error") && !r.options.Has("error") {
		stderr = stdout
	}
	r.streams.partStdout = append(r.streams.partStdout, stdout)
	r.streams.partStderr = append(r.streams.partStderr, stderr)
	return nil
}

// readPartFile returns the pattern of a part's own file. srun sorts the output by rank, so it must receive all of it.
func (r *run) readPartFile(line *option.Set, name string) (string, error) {
	if !r.differsFromStep(line, name) {
		return "", nil
	}
	to, err := r.streamOf(line, name)
	if err != nil {
		return "", err
	}
	st := r.streams
	receivesAll := !st.noStdout && !st.noStderr && st.onlyStdout == nil && st.onlyStderr == nil
	if to.file == "" || !receivesAll {
		return "", refused("--%s=%s: parts can differ only in the files that they name, and not with none, a rank or --pty; /dev/null discards output",
			name, line.Text(name))
	}
	return to.file, nil
}

// patternByRank returns the file of a rank: that of its part, or else the step's. firstRanks has the first rank of each further part.
func patternByRank(ofStep string, ofParts []string, firstRanks []uint32) func(rank uint32) string {
	return func(rank uint32) string {
		part := sort.Search(len(firstRanks), func(i int) bool { return firstRanks[i] > rank }) - 1
		if part < 0 || part >= len(ofParts) {
			return ofStep
		}
		return cmp.Or(ofParts[part], ofStep)
	}
}

// withOwnVariables returns the command of a further part, behind env(1) if its --export differs from the step's. Controllers hide
// exactly this form from other users (rpc/internal/privacy). ps shows it for a moment, so only values that srun's own arguments spell
// out are passed this way.
func (r *run) withOwnVariables(line *option.Set, words []string) ([]string, error) {
	if !r.differsFromStep(line, "export") {
		return words, nil
	}
	export := line.Text("export")
	ofStep, err := r.listExported(r.options.Text("export"))
	if err != nil {
		return nil, err
	}
	ofPart, err := r.listExported(export)
	if err != nil {
		return nil, err
	}
	if strings.Contains(words[0], "=") {
		return nil, refused("a part with its own --export cannot run %s, whose name has a \"=\": start it through a shell", words[0])
	}
	command := []string{envProgram}
	for _, pair := range ofStep {
		if !slices.Contains(ofPart, pair) {
			name, _, _ := strings.Cut(pair, "=")
			command = append(command, "-u", name)
		}
	}
	command = append(command, "--")
	for _, pair := range ofPart {
		name, text, _ := strings.Cut(pair, "=")
		isSpelledOut := strings.Contains(export, name+"=") && strings.Contains(export, text)
		switch {
		case slices.Contains(ofStep, pair):
		case isSpelledOut:
			command = append(command, pair)
		default:
			return nil, refused("--export=%s passes %s, which the first part does not: export it there too, or write %s=VALUE", export, name, name)
		}
	}
	return append(command, words...), nil
}

// listExported returns the NAME=value pairs that a value of --export selects.
func (r *run) listExported(export string) ([]string, error) {
	blob, err := submit.Environment(r.s.Environ, export, nil)
	return strings.FieldsFunc(string(blob), func(c rune) bool { return c == 0 }), err
}
