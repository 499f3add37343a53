package localcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// stopWait bounds how long a controller may take to end by itself when the cluster goes down.
const stopWait = 5 * time.Second

// endWait bounds the same for one process that is stopped and not killed after it: longer than a controller waits for the calls that it answers.
const endWait = 10 * time.Second

// Action is what was done to a process.
type Action struct {
	Name string `json:"name"`
	Role string `json:"role"`
	// Pid of the process itself; 0 if it did not run.
	Pid int `json:"pid"`
	// Others is how many further processes (supervisors, tasks) were signalled.
	Others int `json:"others"`
	// At is the moment just before it was done to the process itself.
	At time.Time `json:"at"`
}

// NoteMachineBoot forgets all pids if the machine was restarted since they were recorded.
func (s *State) NoteMachineBoot() error {
	boot, err := machineBoot()
	if err != nil {
		return err
	}
	if s.MachineBoot != boot {
		for _, p := range s.Processes { // the machine was restarted: so were its nodes, and pids mean nothing
			p.PowerLost = p.PowerLost || s.MachineBoot != ""
			p.Pid, p.Start = 0, 0
		}
		s.MachineBoot = boot
	}
	return nil
}

// Start starts one process with further NAME=VALUE entries, records it, and returns where in its log its output begins.
func (s *State) Start(p *Process, environment ...string) (offset int64, err error) {
	if p.PowerLost {
		p.Boot++
		p.PowerLost = false
	}
	program, args, err := s.command(p)
	if err != nil {
		return 0, err
	}
	args = append(args, s.metricsFlags(p)...)
	if p.Console != "" { // Released controllers do not know the flag.
		environment = append([]string{hostlayout.ConsoleListenVariable + "=" + p.Console}, environment...)
	}
	if p.Role == RoleController {
		environment = append([]string{providerDirVariable + "=" + s.Dir}, environment...)
	}
	isFirstStart := p.Pid == 0
	p.Pid, p.Start, offset, err = launch(program, args, s.LogPath(p), s.Dir, environment...)
	if p.Machine != nil && isFirstStart {
		p.Machine.LogOffset = offset
	}
	return offset, errors.Join(err, s.Save())
}

// Admit waits until a process that was just started is ready, and records that it has been.
func (s *State) Admit(ctx context.Context, p *Process, offset int64) error {
	ctx, cancel := context.WithTimeoutCause(ctx, ReadyTimeout, fmt.Errorf("timed out after %v", ReadyTimeout))
	defer cancel()
	if err := awaitReady(ctx, p, s.LogPath(p), offset); err != nil {
		return err
	}
	if p.Admitted {
		return nil
	}
	p.Admitted = true
	return s.Save()
}

// Kill sends SIGKILL and waits until the process is gone. A node loses its supervisors and tasks too, unless agentOnly is set.
func (s *State) Kill(p *Process, agentOnly bool) (a Action, err error) {
	if agentOnly && p.Role != RoleNode {
		return a, fmt.Errorf("%s is a controller: --agent-only is for nodes", p.Name)
	}
	a = Action{Name: p.Name, Role: p.Role, Pid: p.Pid}
	if !running(p.Pid, p.Start) {
		if p.Role == RoleController || agentOnly {
			return a, fmt.Errorf("%s is not running", p.Name)
		}
		a.Pid = 0 // its jobs may still be there
	}
	if p.Role == RoleNode && !agentOnly {
		p.PowerLost = true
		if err := errors.Join(s.Save(), stopStandIns(s.places(p))); err != nil {
			return a, err
		}
	}
	a.At = time.Now()
	if _, err := send(p.Pid, p.Start, syscall.SIGKILL); err != nil {
		return a, err
	}
	if p.Role == RoleNode && !agentOnly {
		if a.Others, err = killTree(s.places(p)); err != nil {
			return a, fmt.Errorf("kill %s: %w", p.Name, err)
		}
	}
	return a, awaitEnd(p.Pid, p.Start, killWait)
}

// Signal sends SIGSTOP or SIGCONT to a process, and with whole to its supervisors and tasks too.
func (s *State) Signal(p *Process, whole bool, signal syscall.Signal) (a Action, err error) {
	if whole && p.Role != RoleNode {
		return a, fmt.Errorf("%s is a controller: --tree is for nodes", p.Name)
	}
	if whole && signal == syscall.SIGSTOP && running(p.Pid, p.Start) {
		if err := stopStandIns(s.places(p)); err != nil {
			return a, fmt.Errorf("pause the watchdog of %s: %w", p.Name, err)
		}
	}
	a = Action{Name: p.Name, Role: p.Role, Pid: p.Pid, At: time.Now()}
	hit, err := send(p.Pid, p.Start, signal)
	if err != nil {
		return a, err
	}
	if !hit {
		return a, fmt.Errorf("%s is not running: start it with `muster dev start --dir %s %s`", p.Name, s.Dir, p.Name)
	}
	if signal == syscall.SIGSTOP {
		if err := awaitStop(p.Pid, p.Start); err != nil {
			return a, err
		}
	}
	if whole {
		if a.Others, err = signalTree(s.places(p), signal); err != nil {
			return a, fmt.Errorf("signal the process tree of %s: %w", p.Name, err)
		}
	}
	return a, nil
}

// Stop sends SIGTERM and waits until the process has ended.
func (p *Process) Stop() (a Action, err error) {
	a = Action{Name: p.Name, Role: p.Role, Pid: p.Pid}
	hit, err := send(p.Pid, p.Start, syscall.SIGTERM)
	if err != nil {
		return a, err
	}
	if !hit {
		return a, fmt.Errorf("%s is not running", p.Name)
	}
	return a, awaitEnd(p.Pid, p.Start, endWait)
}

// StopAll kills the agents with all that belongs to jobs, stops the controllers, and removes the machines of pools.
func (s *State) StopAll() error {
	for _, p := range s.Agents() {
		p.PowerLost = true
	}
	if err := s.Save(); err != nil {
		return err
	}
	places := s.places(s.Agents()...)
	failures := []error{stopStandIns(places)} // Otherwise every node would start a lease keeper.
	for _, p := range s.Agents() {
		_, err := send(p.Pid, p.Start, syscall.SIGKILL)
		failures = append(failures, err)
	}
	_, err := killTree(places)
	failures = append(failures, err)
	for _, p := range s.Controllers() {
		_, err := send(p.Pid, p.Start, syscall.SIGTERM)
		failures = append(failures, err)
		_, err = send(p.Pid, p.Start, syscall.SIGCONT) // a stopped one must hear it
		failures = append(failures, err)
	}
	deadline := time.Now().Add(stopWait)
	for _, p := range s.Processes {
		if awaitEnd(p.Pid, p.Start, time.Until(deadline)) == nil {
			continue
		}
		_, err := send(p.Pid, p.Start, syscall.SIGKILL)
		failures = append(failures, err, awaitEnd(p.Pid, p.Start, killWait))
	}
	failures = append(failures, s.removeMachines(s.poolMachines()))
	return errors.Join(append(failures, removeLink(s.Link, s.Dir))...)
}

// removeMachines kills machines of pools with all their processes, and forgets them. The lock must be held.
func (s *State) removeMachines(machines []*Process) error {
	if len(machines) == 0 {
		return nil
	}
	machines = slices.Clone(machines)
	places := s.places(machines...)
	if err := stopStandIns(places); err != nil {
		return err
	}
	for _, p := range machines {
		if _, err := send(p.Pid, p.Start, syscall.SIGKILL); err != nil {
			return err
		}
	}
	if _, err := killTree(places); err != nil {
		return err
	}
	for _, p := range machines {
		if err := awaitEnd(p.Pid, p.Start, killWait); err != nil {
			return err
		}
		if err := os.RemoveAll(filepath.Join(s.Dir, p.Name)); err != nil {
			return fmt.Errorf("delete the directory of %s: %w", p.Name, err)
		}
	}
	s.Processes = slices.DeleteFunc(s.Processes, func(p *Process) bool { return slices.Contains(machines, p) })
	return s.Save()
}
