package supervise

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/supervise/internal/recipients"
	"github.com/muster-hpc/muster/ops/host/procstat"
)

const (
	// savePoll is the pause between looks at programs that save. They need not be the supervisor's children.
	savePoll = 100 * time.Millisecond
	// maxSave is how long a save is protected, unless a grace period lasts longer. A program may just run on.
	maxSave = 10 * time.Minute
	// wrapperReaction is how soon after a signal a task's first process must end for the signal to count as the cause.
	wrapperReaction = 5 * time.Second
)

// save follows the programs of a task from a signal to their end.
type save struct {
	signal   unix.Signal
	programs []*recipients.Process
	// owed are the processes that were spared a SIGTERM. They get it after the programs have ended.
	owed []*recipients.Process
	// paused are the torchruns whose main threads are stopped.
	paused []*recipients.Process
	// endTask reports the end of a first process that has died before the programs; nil if there is none.
	endTask func()
	// began is when the signal was sent, and lastSeen when a program was last found running.
	began, lastSeen bootTime
}

// beginSave is called before the programs of a task get a signal. isForAll is false if the signal is for them alone.
func (s *supervisor) beginSave(t *task, sig unix.Signal, choice recipients.Choice, isForAll bool) {
	if t.save == nil {
		t.save = &save{}
	}
	v := t.save
	v.signal, v.programs, v.began, v.lastSeen = sig, choice.Programs, now(), now()
	s.savesAt = now().add(savePoll)
	if sig == unix.SIGTERM {
		v.owed = slices.DeleteFunc(slices.Clone(choice.Spared), func(p *recipients.Process) bool { return !isForAll && !p.IsTorchrun() })
	}
	isEndNear := sig == unix.SIGTERM || s.maySave() || s.limitAt().reached(now().add(maxSave))
	for _, p := range choice.Spared {
		if isEndNear && p.IsTorchrun() && s.pauseMainThread(p) {
			v.paused = append(v.paused, p)
		}
	}
}

// pauseMainThread keeps torchrun from watching its ranks. When one rank exits with an error, torchrun sends SIGTERM to
// the process groups of those that still save, and SIGKILL after 30 s, which no option changes. SIGSTOP would also stop
// the thread that serves the ranks' key-value store.
func (s *supervisor) pauseMainThread(p *recipients.Process) bool {
	var err error
	s.main.call(func() {
		if err = unix.PtraceSeize(p.PID); err == nil {
			err = unix.PtraceInterrupt(p.PID)
		}
	})
	if err != nil {
		s.log.Info("torchrun is paused already, or may not be traced", "pid", p.PID, "error", err)
	}
	return err == nil
}

// resumeMainThread returns false if it must be repeated, because the thread has not stopped yet.
func (s *supervisor) resumeMainThread(p *recipients.Process) bool {
	var err error
	s.main.call(func() { err = unix.PtraceDetach(p.PID) })
	return err == nil || !p.IsRunning()
}

// outlivesWrapper reports whether the signal has ended a task's first process, but not the programs behind it. The end of
// the task would end the step, and with it the save. v may be nil.
func (v *save) outlivesWrapper(pid int, status unix.WaitStatus) bool {
	if v == nil || v.began.add(wrapperReaction).reached(now()) {
		return false
	}
	diedOfSignal := status.Signal() == v.signal || status.ExitStatus() == 128+int(v.signal)
	hasEnded := func(p *recipients.Process) bool { return p.PID != pid && !p.IsRunning() }
	return v.isRunning() && (diedOfSignal || !slices.ContainsFunc(v.programs, hasEnded))
}

func (v *save) isRunning() bool {
	return slices.ContainsFunc(v.programs, (*recipients.Process).IsRunning)
}

// tickSaves does what was put off for the saves that are over.
func (s *supervisor) tickSaves(at bootTime) {
	if !s.savesAt.reached(at) {
		return
	}
	s.savesAt = 0
	for _, t := range s.tasks {
		if t.save == nil || s.followSave(t.save, at) {
			t.save = nil
			continue
		}
		s.savesAt = at.add(savePoll)
	}
	s.reap()
}

// followSave reports whether nothing is left to do for a save.
func (s *supervisor) followSave(v *save, at bootTime) bool {
	isOverdue := v.began.add(maxSave).reached(at) && !s.maySave() && !s.ending
	isSaving := v.isRunning() && !isOverdue && s.killed == 0
	v.paused = slices.DeleteFunc(v.paused, func(p *recipients.Process) bool {
		return !(isSaving && p.HasRunningChild()) && s.resumeMainThread(p)
	})
	if isSaving {
		v.lastSeen = at
		return false
	}
	if v.endTask != nil {
		v.endTask()
		v.endTask = nil
	}
	isDrained := v.lastSeen.add(s.times.Leftover).reached(at) // By then a filter has written the last output.
	switch {
	case isOverdue:
		v.owed = nil
	case isDrained:
		v.owed = slices.DeleteFunc(v.owed, s.terminateSpared)
	}
	return isDrained && len(v.owed)+len(v.paused) == 0
}

// terminateSpared sends the SIGTERM that a process was spared, or returns false if it is too early. A torchrun without
// ranks may serve ranks that still save on other nodes, so it gets the signal only when it restarts its own.
func (s *supervisor) terminateSpared(p *recipients.Process) bool {
	if !p.IsRunning() {
		return true
	}
	if p.IsTorchrun() {
		below := tree{self: p.PID, lists: s.tree.lists}
		if !slices.ContainsFunc(below.members(), procstat.IsAlive) {
			return false
		}
	}
	_ = unix.Kill(p.PID, unix.SIGTERM) // It may be gone.
	return true
}
