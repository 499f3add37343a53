package supervise

import (
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/supervise/internal/recipients"
)

// killProgram kills one process of a task, if the task runs here. Its launcher and its wrappers live on as after a real
// crash, because a drill tests whether they pass the failure on.
func (s *supervisor) killProgram(rank uint32) {
	for _, t := range s.tasks {
		if t.plan.GetRank() != rank || t.exit != nil || t.pid <= 0 {
			continue
		}
		pid := t.pid
		if victim := recipients.ChooseVictim(s.inspectTasks()[t]); victim != nil {
			pid = victim.PID
		}
		_ = unix.Kill(pid, unix.SIGKILL) // It may be gone.
	}
}
