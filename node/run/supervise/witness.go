package supervise

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// maxWitnessed bounds what is read of a witness: a number and a line end.
const maxWitnessed = 64

// witness is the program that is asked whether the step may outlive its deadline, when that comes near and no agent has moved it. It is a child
// like the tasks, but none of the step's processes: signals of users and the end of the tree do not reach it. It is run only while there are
// tasks, because only then are children waited for; a step that was not started has nothing to lose.
type witness struct {
	// pid is the running one; 0 if none is. output is where it says the new deadline.
	pid    int
	output *os.File
	// began is when the last one was started, until when the running one is killed.
	began, until bootTime
}

// witnessAt is when something is due: the program's start, or its end. 0 if nothing is.
func (s *supervisor) witnessAt() bootTime {
	w := s.plan.GetWitness()
	switch {
	case s.witness.pid != 0:
		return s.witness.until
	case len(w.GetCommand()) == 0 || w.GetBeforeMs() == 0 || !s.plan.GetStopsItself() || s.deadline == 0 || s.ending || !s.executed() || s.over():
		return 0
	}
	before := bootTime(milliseconds(uint64(w.GetBeforeMs())))
	at := max(s.deadline-before, 1)
	if s.witness.began != 0 {
		at = max(at, s.witness.began+before)
	}
	return at
}

// tickWitness starts the program, or kills one that takes too long.
func (s *supervisor) tickWitness(now bootTime) {
	if !s.witnessAt().reached(now) {
		return
	}
	if s.witness.pid != 0 {
		s.log.Warn("the witness timed out", "pid", s.witness.pid)
		s.stopWitness()
		return
	}
	s.witness.began = now
	if err := s.askWitness(now); err != nil {
		s.log.Warn("the witness is unavailable: the step is killed at its lease deadline unless an agent extends it", "error", err)
	}
}

func (s *supervisor) askWitness(now bootTime) error {
	plan := s.plan.GetWitness()
	null, err := os.OpenFile(os.DevNull, os.O_RDONLY, 0)
	if err != nil {
		return fmt.Errorf("starting the witness: %w", err)
	}
	defer null.Close()
	read, write, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("starting the witness: %w", err)
	}
	defer write.Close()
	attr := &syscall.ProcAttr{
		Dir: "/", Env: []string{"PATH=/usr/local/bin:/usr/bin:/bin"}, Files: []uintptr{null.Fd(), write.Fd(), 2},
		Sys: &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL},
	}
	var pid int
	s.main.call(func() { pid, err = syscall.ForkExec(plan.GetCommand()[0], plan.GetCommand(), attr) })
	if err != nil {
		return errors.Join(fmt.Errorf("starting the witness %s: %w", plan.GetCommand()[0], err), read.Close())
	}
	s.log.Info("no agent has extended the lease deadline; running the witness", "left", time.Duration(s.deadline-now), "pid", pid)
	s.witness.pid, s.witness.output, s.tree.other = pid, read, pid
	s.witness.until = now.add(max(milliseconds(uint64(plan.GetTimeoutMs())), time.Millisecond))
	return nil
}

// witnessEnded takes the end of the program, and the deadline that it found; false if the process is another.
func (s *supervisor) witnessEnded(pid int, status unix.WaitStatus) bool {
	if pid == 0 || pid != s.witness.pid {
		return false
	}
	output := s.witness.output
	s.witness.pid, s.witness.output, s.tree.other = 0, nil, 0
	defer output.Close()
	if status != 0 {
		s.log.Info("the witness did not extend the lease deadline", "exit", exitOf(status))
		return true
	}
	b := make([]byte, maxWitnessed)
	n := 0
	err := output.SetReadDeadline(time.Now().Add(outputTimeout)) // what it wrote is there; nobody is left who could write
	if err == nil {
		n, err = output.Read(b)
	}
	deadline, parseErr := strconv.ParseInt(strings.TrimSuffix(string(b[:n]), "\n"), 10, 64)
	if err = errors.Join(err, parseErr); err != nil {
		s.log.Warn("the witness printed no deadline", "error", err)
		return true
	}
	if bootTime(deadline) > s.deadline && !s.deadline.reached(now()) { // The leader relies on a passed deadline being final.
		s.deadline, s.witnessed, s.changed = bootTime(deadline), bootTime(deadline), true
		s.log.Info("other nodes have no lease either: the step continues", "left", time.Duration(s.deadline-now()))
	}
	return true
}

// stopWitness ends the program; it is reaped like every child.
func (s *supervisor) stopWitness() {
	if s.witness.pid == 0 {
		return
	}
	s.witness.until = 0
	if err := unix.Kill(s.witness.pid, unix.SIGKILL); err != nil {
		s.log.Warn("the witness cannot be killed", "pid", s.witness.pid, "error", err)
	}
}
