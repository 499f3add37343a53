package scripts

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxCommandBytes bounds the work of Apply. Trainings differ long before that.
const maxCommandBytes = 4096

// rendezvousOptions begin the names of launchers' options whose values depend on the attempt's nodes, or are random.
var rendezvousOptions = []string{"--rdzv", "--master", "--main_process", "--nnodes", "--num_machines", "--num_processes"}

// CommandOf returns the words of a step's command line, also those inside the argument of "bash -c", without the ones that
// change from attempt to attempt.
func CommandOf(job *apiv1.Job, a *apiv1.Attempt, s *apiv1.Step) (words []string) {
	given := cmp.Or(s.Resume, a.Resume)
	line := strings.Join(WithResumePoint(s.Spec.Args, job, given, nil), " ")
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

// ResumeArgs returns what --resume-args adds for a resume point, which may be nil.
func ResumeArgs(job *apiv1.Job, from *apiv1.ResumePoint) (args []string) {
	if from.GetPath() == "" {
		return nil
	}
	fill := strings.NewReplacer("{path}", from.Path, "{step}", strconv.FormatUint(from.Step, 10))
	for _, arg := range job.Spec.Checkpoint.GetResumeArgs() {
		args = append(args, fill.Replace(arg))
	}
	return args
}

// WithResumePoint returns a command line with another resume point, or without one if that is nil.
func WithResumePoint(args []string, job *apiv1.Job, given, other *apiv1.ResumePoint) []string {
	old, replacement := ResumeArgs(job, given), ResumeArgs(job, other)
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
