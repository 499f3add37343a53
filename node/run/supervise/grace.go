package supervise

import (
	"bytes"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/node/run/pmi"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// dueToPreemption is the cause in Slurm's line about a preempted job or step.
const dueToPreemption = "DUE TO PREEMPTION"

// gracePeriod is the time in which a job that is about to be preempted may save.
type gracePeriod struct {
	// order is the announcement that holds; nil if there is none.
	order      *supervisorv1.Grace
	begin, end bootTime
	// begunID is the id of the last grace period that began.
	begunID int64
	// signalled is set once the tasks got SIGTERM for a grace period.
	signalled bool
	// signalledAll is set if that signal was not only for the programs that handle it.
	signalledAll bool
	// signalAt is when the tasks may get SIGTERM for the grace period that has begun; 0 once that is decided.
	signalAt bootTime
	// savingUntil is until when processes may be saving, so that the supervisor kills none of its own accord; 0 if none may be.
	savingUntil bootTime
	// mpiFailure ends the step when that time is over; nil if there was none.
	mpiFailure *pmi.Failure
}

// begun reports whether a grace period holds and has begun.
func (g *gracePeriod) begun() bool { return g.order != nil && g.order.GetId() == g.begunID }

// announceGrace takes over a grace period, or its withdrawal.
func (s *supervisor) announceGrace(order *supervisorv1.Grace) {
	g, t := &s.period, now()
	if order.GetId() == 0 {
		g.order = nil // A signal cannot be taken back: savingUntil stays.
		return
	}
	g.order = order
	g.begin, g.end = t.add(milliseconds(order.GetBeginsInMs())), t.add(milliseconds(order.GetEndsInMs()))
	s.tickGrace(t)
}

// graceAt is when tickGrace has something to do; 0 if never.
func (s *supervisor) graceAt() bootTime {
	g := &s.period
	running := s.executed() && !s.ending && s.suspension.since == 0
	switch {
	case g.order == nil || !running:
		return g.savingUntil
	case g.begun():
		return sooner(g.signalAt, g.savingUntil)
	}
	return sooner(g.begin, g.savingUntil)
}

// tickGrace begins a grace period that is due, and ends the protection of one that is over.
func (s *supervisor) tickGrace(t bootTime) {
	g := &s.period
	if g.savingUntil.reached(t) {
		g.savingUntil = 0
		if g.mpiFailure != nil {
			s.failed(*g.mpiFailure)
		}
		s.judge()
	}
	if s.over() || !s.graceAt().reached(t) {
		return
	}
	if !g.begun() {
		// The order to end the step arrives a little after the grace period, and brings its own time between TERM and KILL.
		g.begunID, g.savingUntil = g.order.GetId(), max(g.end, t).add(s.grace()+s.times.Drain)
		g.signalAt = t.add(milliseconds(g.order.GetSignalDelayMs()))
	}
	if g.signalAt.reached(t) {
		g.signalAt = 0
		s.signalGrace()
	}
}

// signalGrace sends the SIGTERM of the grace period, if the tasks are to get one.
func (s *supervisor) signalGrace() {
	trees := s.inspectTasks()
	r, isWanted := s.reachOfGrace(trees)
	if !isWanted {
		return
	}
	s.log.Info("the grace period starts: SIGTERM")
	s.period.signalled, s.period.signalledAll, s.changed = true, r == toTask, true
	s.deliver(unix.SIGTERM, r, trees)
	s.tree.signal(s.groups(), unix.SIGCONT)
}

// reachOfGrace returns which processes get SIGTERM for the grace period, and whether any do.
func (s *supervisor) reachOfGrace(trees taskTrees) (reach, bool) {
	order, programs := s.period.order, toPrograms
	own := unix.Signal(order.GetOwnSignal())
	switch {
	case order.GetSignal() == supervisorv1.GraceSignal_GRACE_SIGNAL_ALWAYS:
		return toTask, true
	case order.GetSignalsScript():
		programs = toScriptPrograms
	case order.GetSignal() != supervisorv1.GraceSignal_GRACE_SIGNAL_IF_HANDLED && own == 0:
		return programs, false
	}
	r := toTask
	for _, t := range s.tasks {
		hasProgramFor := func(sig unix.Signal) bool { return len(programs.choose(trees[t], sig).Programs) > 0 }
		switch {
		case t.pid == 0 || t.exit != nil:
		case own != 0 && (trees == nil || hasProgramFor(own) || handles(t.pid, own)):
			return r, false
		case !order.GetSignalsScript() && handles(t.pid, unix.SIGTERM):
		case hasProgramFor(unix.SIGTERM):
			r = programs
		default:
			return r, false
		}
	}
	return r, len(s.groups()) > 0
}

// terminateAtEnd sends the SIGTERM that ends the step. A healthy program that has had no SIGTERM yet may still save.
func (s *supervisor) terminateAtEnd() {
	if !s.leftovers.letSave || s.period.signalled {
		s.terminateTree()
		return
	}
	s.deliver(unix.SIGTERM, toEndingTask, s.inspectTasks())
	s.tree.signal(s.groups(), unix.SIGCONT)
}

// terminateTree asks every process to end, and continues stopped ones so that they can.
func (s *supervisor) terminateTree() {
	s.tree.signal(s.groups(), unix.SIGTERM, s.epilogGroups()...)
	s.tree.signal(s.groups(), unix.SIGCONT)
}

// maySave reports whether processes may be saving because of a grace period.
func (s *supervisor) maySave() bool { return s.period.savingUntil != 0 && !s.ending }

// notePreemption writes Slurm's line for tasks that ended by themselves during a grace period.
func (s *supervisor) notePreemption() {
	g := &s.period
	preempted := g.begun() && (g.order.GetPreempted() || g.signalled && !g.order.GetIsOwnEnd())
	if preempted && !s.ending && !s.noticed {
		s.noticed = true
		s.print(0, s.words(dueToPreemption))
	}
}

// handles reports whether a process has a handler for a signal.
func handles(pid int, sig unix.Signal) bool {
	status, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	if err != nil {
		return false
	}
	_, rest, _ := bytes.Cut(status, []byte("\nSigCgt:"))
	hex, _, _ := bytes.Cut(rest, []byte("\n"))
	mask, err := strconv.ParseUint(string(bytes.TrimSpace(hex)), 16, 64)
	return err == nil && mask&(1<<(sig-1)) != 0
}

// isSrun reports whether a process is a live srun, which copies the output of another step into this step's log.
func isSrun(pid int) bool {
	p, ok := cgroup.Look(pid)
	return ok && p.Name == "srun" && p.State != "Z"
}
