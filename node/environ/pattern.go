package environ

import (
	"path/filepath"

	"github.com/muster-hpc/muster/proto/filepattern"
)

// Names are what the letters of a filename pattern stand for.
type Names struct {
	// JobID is %j, and %A of a job that is no element of an array.
	JobID uint32
	// ArrayJob is %A of an element of an array; 0 for other jobs. ArrayTask is its index, %a.
	ArrayJob, ArrayTask uint32
	// StepID is %s and the second half of %J; the batch step is "batch" in %s, and is left out of %J.
	StepID uint32
	// JobName is %x.
	JobName string
	// User is %u.
	User string
	// Node is %N.
	Node string
	// NodeIndex is %n: the node's place in the step, from 0.
	NodeIndex uint32
	// Rank is %t.
	Rank uint32
	// Restarts is %r: how often the job was started again before, as in SLURM_RESTART_COUNT.
	Restarts uint32
}

// Expand replaces the letters of a filename pattern. A number between % and a letter that stands for a number pads with
// zeros. A backslash anywhere turns replacement off and is removed. Unknown letters stay as they are.
func (n Names) Expand(pattern string) string {
	values := filepattern.Values{
		JobID: n.JobID, ArrayJob: n.ArrayJob, ArrayTask: n.ArrayTask,
		StepID: n.StepID, IsBatchStep: n.StepID == BatchStep,
		JobName: n.JobName, User: n.User, Restarts: n.Restarts,
		Task: &filepattern.Task{Node: n.Node, NodeIndex: n.NodeIndex, Rank: n.Rank},
	}
	return values.Expand(pattern)
}

// Path expands a pattern and makes it absolute below dir. An empty pattern stays empty.
func (n Names) Path(pattern, dir string) string {
	if pattern == "" {
		return ""
	}
	name := n.Expand(pattern)
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(dir, name)
}
