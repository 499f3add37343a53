package localcluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/procstat"
)

// seen is one process in a look at the whole machine.
type seen struct {
	pid     int
	stat    procstat.Stat
	command []string
	// job: it belongs to a job (SLURM_JOB_ID) of the node whose agent's socket this is (MUSTER_AGENT_SOCKET).
	job    string
	socket string
}

// look reads all processes that can be read. Those of other users have no environment for us; they are found as
// descendants.
func look() (map[int]*seen, error) {
	stats, err := procstat.All()
	if err != nil {
		return nil, err
	}
	all := map[int]*seen{}
	for _, stat := range stats {
		if !stat.Alive() {
			continue
		}
		one := &seen{pid: stat.PID, stat: stat}
		dir := "/proc/" + strconv.Itoa(stat.PID)
		if text, err := os.ReadFile(dir + "/cmdline"); err == nil {
			one.command = strings.Split(strings.TrimRight(string(text), "\x00"), "\x00")
		}
		if text, err := os.ReadFile(dir + "/environ"); err == nil {
			for variable := range bytes.SplitSeq(text, []byte{0}) {
				name, value, _ := bytes.Cut(variable, []byte{'='})
				switch string(name) {
				case "SLURM_JOB_ID":
					one.job = string(value)
				case "MUSTER_AGENT_SOCKET":
					one.socket = string(value)
				}
			}
		}
		all[stat.PID] = one
	}
	return all, nil
}

// place is where a node's files are, by both names of the cluster's directory.
type place struct{ dirs, sockets []string }

// roots reports whether a process by itself, not by its ancestors, belongs to the node: a supervisor of a step in its
// directory, or a task of its jobs. A shell in which somebody set MUSTER_AGENT_SOCKET is neither.
func (l place) roots(s *seen) bool {
	if s.job != "" && slices.Contains(l.sockets, s.socket) {
		return true
	}
	if len(s.command) == 0 || filepath.Base(s.command[0]) != "muster-supervisor" {
		return false
	}
	for _, argument := range s.command[1:] {
		for _, dir := range l.dirs {
			if strings.HasPrefix(argument, dir+"/") {
				return true
			}
		}
	}
	return false
}

// tree returns the processes of the nodes, with their descendants, except for this program and its ancestors.
func tree(all map[int]*seen, places []place) []*seen {
	spared := map[int]bool{1: true}
	for pid := os.Getpid(); pid > 1 && !spared[pid]; {
		spared[pid] = true
		if s := all[pid]; s != nil {
			pid = s.stat.Parent
		}
	}
	belongs := map[int]bool{}
	var decide func(pid int) bool
	decide = func(pid int) bool {
		if answer, known := belongs[pid]; known {
			return answer
		}
		s := all[pid]
		if s == nil || spared[pid] {
			return false
		}
		belongs[pid] = false // against circles in a list that was read while it changed
		belongs[pid] = decide(s.stat.Parent) || slices.ContainsFunc(places, func(l place) bool { return l.roots(s) })
		return belongs[pid]
	}
	var found []*seen
	for pid, s := range all {
		if decide(pid) {
			found = append(found, s)
		}
	}
	return found
}

// standsIn reports whether a process is a node's watchdog, or the lease keeper that the watchdog has started.
func (s *seen) standsIn() bool {
	if len(s.command) < 2 {
		return false
	}
	program := filepath.Base(s.command[0])
	return program == "muster-keeper" || (program == "muster-supervisor" && s.command[1] == "watch")
}

// stopStandIns stops watchdogs and lease keepers. It comes first when a whole node is killed or paused, which takes a moment: a keeper
// would take that moment for an outage of the agent, renew the lease, and report the end of the tasks.
func stopStandIns(places []place) error {
	all, err := look()
	if err != nil {
		return err
	}
	for _, s := range tree(all, places) {
		if !s.standsIn() {
			continue
		}
		if _, err := send(s.pid, s.stat.StartTicks, syscall.SIGSTOP); err != nil {
			return err
		}
	}
	return nil
}

// signalTree sends a signal to everything of the nodes besides their agents.
func signalTree(places []place, signal syscall.Signal) (count int, err error) {
	all, err := look()
	if err != nil {
		return 0, err
	}
	for _, s := range tree(all, places) {
		hit, err := send(s.pid, s.stat.StartTicks, signal)
		if err != nil {
			return count, err
		}
		if hit {
			count++
		}
	}
	return count, nil
}

// killTree kills everything of the nodes besides their agents, which must be dead or stopped already, until nothing is
// left: a process may fork while the list is read.
func killTree(places []place) (count int, err error) {
	deadline := time.Now().Add(killWait)
	for clean := 0; clean < 2; {
		hit, err := signalTree(places, syscall.SIGKILL)
		if err != nil {
			return count, err
		}
		count += hit
		if hit == 0 {
			clean++
			continue
		}
		clean = 0
		if time.Now().After(deadline) {
			return count, fmt.Errorf("processes of the node are still running %v after SIGKILL", killWait)
		}
		time.Sleep(pollInterval / 4)
	}
	return count, nil
}

// JobProcess is one process of a job on this machine.
type JobProcess struct {
	Pid   int
	Start uint64 // clock ticks from the machine's boot: with Pid the identity of the process
	// Program is the base name of what runs.
	Program string
	// Socket is that of its node's agent.
	Socket string
}

// JobProcesses returns the processes of a job, those of other users excepted.
func (s *State) JobProcesses(job uint32) ([]JobProcess, error) {
	all, err := look()
	if err != nil {
		return nil, err
	}
	var found []JobProcess
	for _, l := range s.places(s.Agents()...) {
		for _, one := range all {
			if one.job == strconv.FormatUint(uint64(job), 10) && slices.Contains(l.sockets, one.socket) && len(one.command) > 0 {
				found = append(found, JobProcess{Pid: one.pid, Start: one.stat.StartTicks, Program: filepath.Base(one.command[0]), Socket: one.socket})
			}
		}
	}
	slices.SortFunc(found, func(a, b JobProcess) int { return a.Pid - b.Pid })
	return found, nil
}

// places says where the files of the processes' nodes are.
func (s *State) places(processes ...*Process) (all []place) {
	for _, p := range processes {
		for _, n := range p.Nodes {
			l := place{}
			for _, root := range []string{s.Dir, s.Link} {
				if root != "" {
					l.dirs = append(l.dirs, filepath.Join(root, n.Name))
					l.sockets = append(l.sockets, filepath.Join(root, n.Name, "agent.sock"))
				}
			}
			all = append(all, l)
		}
	}
	return all
}
