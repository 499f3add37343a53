package joblog

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/filepattern"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Stream is one output stream of one task.
type Stream struct {
	// Job and Step are the task's.
	Job  *apiv1.Job
	Step *apiv1.Step
	// Restarts is how often the job had been restarted when the step ran.
	Restarts uint32
	// Rank is the task's rank in the step.
	Rank uint32
	// Stderr selects standard error.
	Stderr bool
}

// findNode returns the number of the task's node, and that node's position in the step.
func (s Stream) findNode() (number, position uint32, found bool) {
	for i, node := range shape.Nodes(s.Step.Placement) {
		if slices.Contains(shape.Ranks(s.Step, node), s.Rank) {
			return node, uint32(i), true
		}
	}
	return 0, 0, false
}

// path returns the file that the task's agent gave to the stream, or "" for the spool. It mirrors nameFiles in package node.
func (s Stream) path(node string, position uint32) string {
	pattern, dir := s.pattern()
	if pattern == "" {
		return ""
	}
	values := filepattern.Values{
		JobID: s.Job.Id, ArrayJob: s.Job.Status.ArrayJobId, StepID: s.Step.Id, IsBatchStep: s.Step.Id == fsm.BatchStep,
		JobName: s.Job.Spec.Name, User: s.Job.Owner.GetUser(), Restarts: s.Restarts,
		Task: &filepattern.Task{Node: node, NodeIndex: position, Rank: s.Rank},
	}
	if values.ArrayJob != 0 {
		values.ArrayTask = state.Elements(s.Job).First()
	}
	name := values.Expand(pattern)
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(cmp.Or(dir, "/tmp"), name)
}

// pattern returns the stream's filename pattern, and the directory that it is relative to.
func (s Stream) pattern() (pattern, dir string) {
	job, own := s.Job.Spec, s.Step.Spec
	isBatch := s.Step.Id == fsm.BatchStep
	stdout, stderr, dir, pty := job.StdoutPath, job.StderrPath, job.WorkDir, job.GetTaskOptions().GetPty()
	switch {
	case isBatch && job.Array != "":
		stdout = cmp.Or(stdout, "slurm-%A_%a.out")
	case isBatch:
		stdout = cmp.Or(stdout, "slurm-%j.out")
	case len(own.GetArgs()) > 0:
		stdout, stderr, dir, pty = own.StdoutPath, own.StderrPath, own.WorkDir, own.GetTaskOptions().GetPty()
	}
	usesTerminal := pty && !isBatch
	switch {
	case usesTerminal && s.Rank == 0:
		return stdout, dir
	case usesTerminal && stdout == "":
		return os.DevNull, dir
	case s.Stderr:
		return cmp.Or(stderr, stdout), dir
	}
	return stdout, dir
}
