package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
)

// armForce arranges that a step which should be over by then is ended without its supervisor's help. a.mu is held.
func (a *Agent) armForce(s *step, after time.Duration) {
	if s.force != nil {
		s.force.Stop()
	}
	s.force = time.AfterFunc(after, func() { a.forceEnd(s) })
}

// forceEnd kills the supervisor of a step that should be over and is not: it hangs or was stopped. The step is then
// concluded, which kills what is left of its processes. It is done again until the step is over.
func (a *Agent) forceEnd(s *step) {
	a.mu.Lock()
	if a.stopped || s.phase.over() || s.dir == "" || a.handover.Superseded() {
		a.mu.Unlock()
		return
	}
	s.forced = true
	a.armForce(s, forceAgain)
	a.mu.Unlock()
	_, noResult := run.ReadResult(s.dir)
	killed, err := killSupervisor(s.dir)
	switch {
	case err != nil:
		a.log.Error("a supervisor that did not end its step in time could not be killed", "step", label(s.key, s.id), "err", err)
	case noResult == nil: // it had ended its step by itself
		a.log.Debug("a step finished before it had to be killed", "step", label(s.key, s.id), "killed", killed)
	case killed > 0:
		a.log.Error("a supervisor did not stop its step in time; killing it and the step's processes", "step", label(s.key, s.id),
			"killed", killed)
	default:
		a.log.Warn("an overdue step has neither supervisor nor result; killing its processes", "step", label(s.key, s.id))
	}
}

// armDeadline arranges that a step is ended when a deadline has passed. a.mu is held.
func (a *Agent) armDeadline(s *step, deadline time.Duration) {
	if s.force != nil {
		s.force.Stop()
	}
	s.force = time.AfterFunc(max(0, deadline-a.boot())+deadlineSlack, func() { a.deadlineOver(s) })
}

// deadlineOver ends a step that should have stopped itself, unless its supervisor answers that it has found a later deadline while the agent
// was silent.
func (a *Agent) deadlineOver(s *step) {
	a.mu.Lock()
	handle := s.handle
	if _, shared := a.handover.SharedLease(); shared > a.boot() { // a lease keeper has moved it while this agent hung
		if !a.stopped && !s.phase.over() {
			a.armDeadline(s, shared)
		}
		a.mu.Unlock()
		return
	}
	a.mu.Unlock()
	if handle != nil {
		ctx, cancel := context.WithTimeout(context.Background(), deadlineSlack)
		err := handle.Ping(ctx)
		cancel()
		later := time.Duration(handle.State().GetWitnessedBootNs())
		if err == nil && later > a.boot() {
			a.mu.Lock()
			defer a.mu.Unlock()
			if !a.stopped && !s.phase.over() {
				a.armDeadline(s, later)
			}
			if _, ok := a.lease.ExtendDeadline(later); ok {
				a.extender.WorkChanged() // The agent asks again from here on.
			}
			return
		}
	}
	a.forceEnd(s)
}

// killSupervisor kills the processes that were started as supervisors of a step's directory, by their command lines:
// one that hangs does not tell its process id.
func killSupervisor(dir string) (killed int, err error) { return signalSupervisor(dir, unix.SIGKILL) }

// signalSupervisor signals them (with CONT those that are stopped), and returns how many were.
func signalSupervisor(dir string, sig unix.Signal) (signalled int, err error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return 0, fmt.Errorf("look for a supervisor: %w", err)
	}
	for _, e := range entries {
		pid, notPID := strconv.Atoi(e.Name())
		if notPID != nil || !supervises(pid, dir) {
			continue
		}
		// The descriptor holds on to this very process: the number may be another's by the time of the signal.
		fd, openErr := unix.PidfdOpen(pid, 0)
		if openErr != nil {
			continue // it has ended
		}
		// A task whose exec takes long looks like its supervisor, which traces it: any signal but KILL would stop both for good.
		if p, _ := cgroup.Look(pid); supervises(pid, dir) && (sig == unix.SIGKILL || p.State == "T") {
			if sendErr := unix.PidfdSendSignal(fd, sig, nil, 0); sendErr == nil {
				signalled++
			} else if !errors.Is(sendErr, unix.ESRCH) {
				err = errors.Join(err, fmt.Errorf("signal the supervisor %d: %w", pid, sendErr))
			}
		}
		err = errors.Join(err, unix.Close(fd))
	}
	return signalled, err
}

// supervises reports whether a process was started as "…/muster-supervisor DIR".
func supervises(pid int, dir string) bool {
	cmdline, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "cmdline"))
	if err != nil {
		return false
	}
	args := bytes.Split(bytes.TrimRight(cmdline, "\x00"), []byte{0}) // one that was started ahead has room behind it
	return len(args) >= 2 && string(args[len(args)-1]) == dir
}
