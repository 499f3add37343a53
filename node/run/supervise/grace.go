package supervise

import (
	"bytes"
	"os"
	"slices"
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
	if g.order == nil || g.begun() || !running {
		return g.savingUntil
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
	// The order to end the step arrives a little after the grace period, and brings its own time between TERM and KILL.
	g.begunID, g.savingUntil = g.order.GetId(), max(g.end, t).add(s.grace()+s.times.Drain)
	if !s.wantsGraceSignal() {
		return
	}
	s.log.Info("the grace period starts: SIGTERM")
	g.signalled, s.changed = true, true
	s.terminateTree()
}

// wantsGraceSignal reports whether the tasks get SIGTERM for the grace period that begins.
func (s *supervisor) wantsGraceSignal() bool {
	running := s.groups()
	switch s.period.order.GetSignal() {
	case supervisorv1.GraceSignal_GRACE_SIGNAL_ALWAYS:
		return true
	case supervisorv1.GraceSignal_GRACE_SIGNAL_IF_HANDLED:
		return len(running) > 0 && !slices.ContainsFunc(running, func(pid int) bool { return !handles(pid, unix.SIGTERM) })
	default:
		return false
	}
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
