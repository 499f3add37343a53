package trainings

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// command has the words of a step's command line, also those inside the argument of "bash -c", without the ones that
// change from attempt to attempt.
type command []string

// maxCommandBytes bounds the work of Apply. Trainings differ long before that.
const maxCommandBytes = 4096

// rendezvousOptions begin the names of launchers' options whose values depend on the attempt's nodes, or are random.
var rendezvousOptions = []string{"--rdzv", "--master", "--main_process", "--nnodes", "--num_machines", "--num_processes"}

func commandOf(job *apiv1.Job, a *apiv1.Attempt, s *apiv1.Step) (words command) {
	given := cmp.Or(s.Resume, a.Resume)
	line := strings.Join(withResumePoint(s.Spec.Args, job, given, nil), " ")
	isSeparator := func(r rune) bool { return strings.ContainsRune(" \t\n='\"", r) }
	isValueOfRendezvous := false
	for word := range strings.FieldsFuncSeq(line[:min(len(line), maxCommandBytes)], isSeparator) {
		switch {
		case isValueOfRendezvous:
		case word == given.GetPath() && len(words) > 1 && strings.HasPrefix(words[len(words)-1], "-"):
			words = words[:len(words)-1] // The script has added an option for the checkpoint.
		case word != given.GetPath():
			words = append(words, word)
		}
		isValueOfRendezvous = slices.ContainsFunc(rendezvousOptions, func(o string) bool { return strings.HasPrefix(word, o) })
	}
	return words
}

// interpreters run whatever their arguments name.
var interpreters = []string{"python", "torchrun", "accelerate", "deepspeed", "bash", "sh", "env", "uv", "conda", "apptainer", "singularity"}

// findProgram returns the script or module that a command runs, or else its executable; "" if it cannot tell.
func (c command) findProgram() string {
	for i, w := range slices.Backward(c) {
		if path.Ext(w) == ".py" || i > 0 && c[i-1] == "-m" {
			return w
		}
	}
	if len(c) == 0 || slices.Contains(interpreters, strings.TrimRight(path.Base(c[0]), "0123456789.")) {
		return ""
	}
	return c[0]
}

// likeness says how certain it is that two steps come from the same line of a script.
type likeness int

const (
	unlike likeness = iota
	sameProgram
	// sameButForNumbers allows for a date or a port, but the steps may also be two runs of a sweep.
	sameButForNumbers
	sameButForNumbersAndPlace
	// sameCommand is raised by equal variables, and by less than one of those by the same place in the script.
	sameCommand
)

func (s *step) likenessTo(other *step) likeness {
	isAtSamePlace := s.Id == other.Id
	isSame := slices.Equal(s.command, other.command) && s.Spec.WorkDir == other.Spec.WorkDir
	isSimilar := isSame || slices.EqualFunc(s.command, other.command, func(a, b string) bool {
		return a == b || withoutDigits(a) == withoutDigits(b)
	})
	switch {
	case isSame && isAtSamePlace:
		return sameCommand + 2*s.likenessOfVariables(other) + 1
	case isSame:
		return sameCommand + 2*s.likenessOfVariables(other)
	case isSimilar && isAtSamePlace:
		return sameButForNumbersAndPlace
	case isSimilar:
		return sameButForNumbers
	case s.Spec.Name == other.Spec.Name:
		return sameProgram
	}
	return unlike
}

// likenessOfVariables falls with each variable in which two steps differ. Some differ by chance, such as a port.
func (s *step) likenessOfVariables(other *step) likeness {
	const maxDifferences = 64
	own, others := s.listVariables(), other.listVariables()
	differences := len(own) + len(others)
	for variable := range own { // A count does not depend on the order.
		if others[variable] {
			differences -= 2
		}
	}
	return likeness(max(0, maxDifferences-differences))
}

// listVariables returns the set of the step's NAME=value, without those that describe its attempt.
func (s *step) listVariables() map[string]bool {
	const maxEnvironmentBytes = 32 << 10 // It bounds the work of Apply.
	if s.variables == nil {
		s.variables = map[string]bool{}
		for pair := range strings.SplitSeq(string(s.environment[:min(len(s.environment), maxEnvironmentBytes)]), "\x00") {
			prefix, _, _ := strings.Cut(pair, "_")
			if !slices.Contains([]string{"SLURM", "SLURMD", "MUSTER", "MASTER", "CUDA", "GPU"}, prefix) {
				s.variables[pair] = true
			}
		}
	}
	return s.variables
}

// isLikelier reports whether the step is more like a model than a rival is, by more than its place in the script.
func (s *step) isLikelier(rival, model *step) bool {
	return s.likenessTo(model) > rival.likenessTo(model)+1
}

// bestLikeness returns the step's likeness to the most similar of some steps.
func (s *step) bestLikeness(others []*step) (best likeness) {
	for _, other := range others {
		best = max(best, s.likenessTo(other))
	}
	return best
}

func withoutDigits(word string) string {
	return strings.Join(strings.FieldsFunc(word, func(r rune) bool { return '0' <= r && r <= '9' }), "")
}

// resumeArgs returns what --resume-args adds for a resume point, which may be nil.
func resumeArgs(job *apiv1.Job, from *apiv1.ResumePoint) (args []string) {
	if from.GetPath() == "" {
		return nil
	}
	fill := strings.NewReplacer("{path}", from.Path, "{step}", strconv.FormatUint(from.Step, 10))
	for _, arg := range job.Spec.Checkpoint.GetResumeArgs() {
		args = append(args, fill.Replace(arg))
	}
	return args
}

// withResumePoint returns a command line with another resume point, or without one if that is nil.
func withResumePoint(args []string, job *apiv1.Job, given, other *apiv1.ResumePoint) []string {
	old, replacement := resumeArgs(job, given), resumeArgs(job, other)
	args = slices.Clone(args)
	var pairs []string
	if len(old) > 0 {
		for i := len(args) - len(old); i > 0; i-- {
			if slices.Equal(args[i:i+len(old)], old) {
				return slices.Replace(args, i, i+len(old), replacement...)
			}
		}
		pairs = append(pairs, " "+strings.Join(old, " "), " "+strings.Join(replacement, " "))
	}
	if other.GetPath() != "" {
		pairs = append(pairs, given.Path, other.Path)
	}
	replacer := strings.NewReplacer(pairs...)
	for i, arg := range args {
		args[i] = replacer.Replace(arg)
	}
	return args
}
