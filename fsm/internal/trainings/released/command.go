package released

import (
	"path"
	"slices"
	"strings"
)

// command has the words of a step's command line, also those inside the argument of "bash -c", without the ones that
// change from attempt to attempt.
type command []string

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
