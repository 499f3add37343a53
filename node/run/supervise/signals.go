package supervise

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/supervise/internal/recipients"
)

// inspectTimeout bounds the look at the step's processes, because the loop also holds the lease deadline.
const inspectTimeout = time.Second

// jobControlSignals concern all processes alike.
var jobControlSignals = []unix.Signal{unix.SIGKILL, unix.SIGSTOP, unix.SIGCONT, unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU, unix.SIGWINCH}

// reach says which processes of a task a signal is for.
type reach int

const (
	// toFirstProcess is the first process alone. torchrun stands for its ranks.
	toFirstProcess reach = iota
	// toTask is all processes but those that a program needs in order to save.
	toTask
	// toEndingTask is toTask, except that nothing is spared for the trap of a shell.
	toEndingTask
	// toPrograms is the programs that handle the signal, so that no process dies of it.
	toPrograms
	// toScriptPrograms is toPrograms for a batch script.
	toScriptPrograms
)

// taskTrees are the process trees of each running task.
type taskTrees map[*task][]*recipients.Process

// inspectTasks reads the tasks' processes. It returns nil if that takes too long; then no program is found.
func (s *supervisor) inspectTasks() taskTrees {
	pids, result := s.tree.members(), make(chan []*recipients.Process, 1)
	go func() { result <- recipients.Read(pids) }() // It is left behind only with a process that hangs in the kernel.
	select {
	case roots := <-result:
		trees := taskTrees{}
		for _, root := range roots {
			session, _ := unix.Getsid(root.PID)
			if i := slices.IndexFunc(s.tasks, func(t *task) bool { return t.exit == nil && t.pid == session }); i >= 0 {
				trees[s.tasks[i]] = append(trees[s.tasks[i]], root)
			}
		}
		return trees
	case <-time.After(inspectTimeout):
		s.log.Warn("the processes of the tasks cannot be inspected, so a signal spares none of them")
		return nil
	}
}

// choose returns the recipients of a signal in one task.
func (r reach) choose(trees []*recipients.Process, sig unix.Signal) recipients.Choice {
	if r == toScriptPrograms {
		return recipients.ForScript(trees, sig)
	}
	choice := recipients.ForTask(trees, sig)
	isTorchrun := slices.ContainsFunc(trees, (*recipients.Process).IsTorchrun)
	if r == toFirstProcess && !isTorchrun || r == toEndingTask && choice.HasOnlyShells() {
		return recipients.Choice{}
	}
	return choice
}

// deliverOrdered sends a signal as the agent orders it.
func (s *supervisor) deliverOrdered(sig, scriptSig uint32, tree bool) {
	switch {
	case max(sig, scriptSig) > 64:
	case scriptSig != 0:
		s.deliver(unix.Signal(scriptSig), toScriptPrograms, s.inspectTasks())
	case sig != 0 && tree:
		s.deliver(unix.Signal(sig), toTask, s.inspectTasks())
	case sig != 0:
		s.deliver(unix.Signal(sig), toFirstProcess, s.inspectTasks())
	}
}

// deliver signals the tasks, and follows the saves that this may start.
func (s *supervisor) deliver(sig unix.Signal, r reach, trees taskTrees) {
	if slices.Contains(jobControlSignals, sig) {
		trees = nil
	}
	isForAll := r == toTask || r == toEndingTask
	// The rest is listed before any signal is sent, so that it lacks the processes that a handler starts.
	rest, restGroups := s.tree.members(), s.groups()
	var sparedGroups, chosen []int
	if sig == unix.SIGTERM {
		sparedGroups = s.epilogGroups()
	}
	for t, roots := range trees {
		choice := r.choose(roots, sig)
		if len(choice.Programs) == 0 {
			continue
		}
		s.beginSave(t, sig, choice, isForAll)
		restGroups = slices.DeleteFunc(restGroups, func(pid int) bool { return pid == t.pid })
		sparedGroups = append(sparedGroups, t.pid)
		known := pidsOf(slices.Concat(choice.Programs, choice.Others, choice.Spared))
		rest = slices.DeleteFunc(rest, func(pid int) bool { return slices.Contains(known, pid) })
		chosen = append(chosen, choice.Recipients(isForAll)...)
	}
	switch {
	case isForAll:
		signalProcesses(rest, restGroups, sig, sparedGroups)
	case r == toFirstProcess:
		chosen = append(chosen, restGroups...)
	}
	for _, pid := range chosen {
		_ = unix.Kill(pid, sig) // It may be gone.
	}
}

// signalWholeScript signals the processes of a batch script whose steps get the same signal from their own supervisors, as with
// scancel --full. An srun would only forward SIGUSR1 and SIGUSR2, so that its tasks got them twice.
func (s *supervisor) signalWholeScript(sig unix.Signal) {
	s.leftovers.signalled = true
	members := s.tree.members()
	if isForwarded := sig == unix.SIGUSR1 || sig == unix.SIGUSR2; isForwarded && slices.ContainsFunc(members, isSrun) {
		signalProcesses(slices.DeleteFunc(members, isSrun), nil, sig, nil)
	} else {
		signalProcesses(members, s.groups(), sig, nil)
	}
}

func pidsOf(processes []*recipients.Process) []int {
	pids := make([]int, len(processes))
	for i, p := range processes {
		pids[i] = p.PID
	}
	return pids
}
