package supervise

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// stopAgainMost bounds the pause between rounds of STOP. Processes may be forked or continued meanwhile.
const stopAgainMost = 2 * time.Second

// suspension is the time in which the step's processes are stopped.
type suspension struct {
	// since is 0 while they run; before is for how long they were stopped until then.
	since  bootTime
	before time.Duration
	// again is when STOP is sent once more, for processes that were being born and those that somebody continued.
	again   bootTime
	backoff *wake.Backoff
}

// afterRunning returns when the tasks will have run for so long; 0 while they are stopped.
func (s *supervisor) afterRunning(d time.Duration) bootTime {
	if s.suspension.since != 0 {
		return 0
	}
	return s.started.add(s.suspension.before + d)
}

// suspend stops all processes. Those of a step that is being ended are left to end.
func (s *supervisor) suspend() {
	if !s.executed() || s.ending || s.over() || s.suspension.since != 0 {
		return
	}
	s.log.Info("the step is suspended")
	s.suspension.since, s.changed = now(), true
	s.suspension.backoff = wake.NewBackoff(s.times.KillAgain, stopAgainMost)
	s.stopAll(now())
}

// stopAll sends STOP, to parents first: a shell that sees its child stop takes it for a job in the background.
func (s *supervisor) stopAll(t bootTime) {
	for _, pid := range s.tree.members() {
		_ = unix.Kill(pid, unix.SIGSTOP) // It may be gone.
	}
	s.suspension.again = t.add(s.suspension.backoff.NextBackOff())
}

// resume lets stopped processes go on, children first.
func (s *supervisor) resume() {
	if s.suspension.since == 0 {
		return
	}
	stood := time.Duration(now() - s.suspension.since)
	s.log.Info("the step is resumed", "after", stood)
	s.suspension, s.changed = suspension{before: s.suspension.before + stood}, true
	for _, t := range s.tasks {
		if t.aside != nil && t.aside.until != 0 {
			t.aside.until = t.aside.until.add(stood)
		}
	}
	for _, pid := range slices.Backward(s.tree.members()) {
		_ = unix.Kill(pid, unix.SIGCONT) // It may be gone.
	}
}
