package control

import "time"

// fileLooks is how often in one prepare timeout the barrier counts the opened files of all nodes.
const fileLooks = 10

// fileOpening is what the barrier remembers about the tasks' files of something that prepares.
type fileOpening struct {
	// opened is the most that all nodes together have reported.
	opened   uint64
	lookedAt time.Time
}

// followFileOpening restarts the prepare timeout when some node has opened another file. A file server creates the files of one
// directory one at a time and in any order, so a sound node may wait for all the others.
func (g *launchBarrier) followFileOpening(key workKey, w *waiting, at time.Time, timeout time.Duration) {
	isOverdue := at.Sub(w.timeoutStart()) >= timeout
	if !isOverdue && at.Sub(w.files.lookedAt) < timeout/fileLooks {
		return
	}
	opened := uint64(0)
	for _, node := range w.nodes {
		for _, step := range g.reported(node, w.attempt).GetSteps() {
			if !key.isStep || step.StepId == key.step {
				opened += uint64(step.OpenedFiles)
			}
		}
	}
	w.files.lookedAt = at
	if opened > w.files.opened {
		w.files.opened, w.since = opened, at
	}
}
