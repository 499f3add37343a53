package supervise

import (
	"slices"

	"golang.org/x/sys/unix"
)

// leftovers are the processes that outlive the last task: the program behind a shell that died of SIGTERM, an srun in the background, a daemon.
type leftovers struct {
	// since is when the last task ended; 0 before.
	since bootTime
	// killAt is when they are killed; 0 if the step's own KILL decides.
	killAt bootTime
	// letSave is set when the step is ended though nothing failed: the leftovers have the whole time between TERM and KILL.
	letSave bool
	// terminated is set once they got SIGTERM because their task left during a grace period.
	terminated bool
	// signalled is set once a signal went to the script and to the job's steps alike, as with scancel --full.
	signalled bool
	// draining is set once everything but srun was killed.
	draining bool
}

// awaitLeftovers decides how long processes may outlive the last task.
func (s *supervisor) awaitLeftovers() {
	l := &s.leftovers
	if l.since == 0 {
		l.since = now()
		s.input.close()
	}
	switch {
	case l.letSave:
		l.killAt = 0
	case s.maySave():
		l.killAt = 0
		s.terminateLeftovers()
	case l.signalled && slices.ContainsFunc(s.tree.members(), isSrun):
		// The script's trap may be quicker than the handlers of the steps, whose output still has to pass through srun.
		l.killAt = l.since.add(s.times.Drain)
	default:
		l.killAt = l.since.add(s.times.Leftover)
	}
}

// terminateLeftovers sends SIGTERM once, so that a daemon does not hold the nodes for the whole grace period. It waits while an srun is left:
// that would end its step, which may still be saving.
func (s *supervisor) terminateLeftovers() {
	isSaving := slices.ContainsFunc(s.tasks, func(t *task) bool { return t.save != nil })
	if s.leftovers.terminated || s.period.signalledAll || isSaving || slices.ContainsFunc(s.tree.members(), isSrun) {
		return
	}
	s.leftovers.terminated = true
	s.terminateTree()
}

// killAllButSrun postpones the KILL of srun once, and reports whether it did. The tasks of an srun are killed at the same moment as the script
// that started it, so their last output is still on its way.
func (s *supervisor) killAllButSrun(t bootTime) bool {
	if !s.leftovers.letSave || s.leftovers.draining {
		return false
	}
	all := s.tree.members()
	others := slices.DeleteFunc(slices.Clone(all), isSrun)
	if len(others) == len(all) {
		return false
	}
	for _, task := range s.tasks {
		task.epilogs = nil // none runs after KILL
	}
	for _, pid := range others { // parents first: a shell does not go on to its next command
		_ = unix.Kill(pid, unix.SIGKILL) // It may be gone.
	}
	s.leftovers.draining, s.killAt = true, t.add(s.times.Drain)
	return true
}
