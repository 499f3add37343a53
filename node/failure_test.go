package node

import (
	"path/filepath"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// A task that ignores TERM must not keep the other nodes from hearing that another one has failed.
func TestTheFirstBadExitIsToldWhileOtherTasksStillRun(t *testing.T) {
	f, work := newFake(t), t.TempDir()
	f.begin(filepath.Join(t.TempDir(), "agent"), nil)
	script := `if [ $SLURM_PROCID = 0 ]; then while [ ! -e armed ]; do sleep 0.01; done; exit 3; fi; trap "" TERM; touch armed; while :; do sleep 0.05; done`
	f.parallel(40, work, &apiv1.StepSpec{Args: []string{"sh", "-c", script}, TaskOptions: &apiv1.TaskOptions{KillOnBadExit: true}}, []uint32{0, 1},
		func(d *nodev1.DesiredAttempt, s *nodev1.DesiredStep) { d.KillGraceS, s.Step.NumTasks = 1000, 4 })
	f.eventually("prepared", func() bool { return f.state(40, 0) == prepared })
	f.want(40, running)
	const want = "task 0 on node n1 exited with exit code 3"
	f.patiently("the failure is told", func() bool {
		for _, a := range f.actual {
			for _, s := range a.GetSteps() {
				if strings.HasPrefix(s.GetFailure().GetSentence(), want) {
					return f.ended(40, 0) == nil
				}
			}
		}
		return false
	})
	f.update(func() { f.desired[0].KillGraceS = 0 })
	f.want(40, ended)
	f.patiently("ended", func() bool { return f.ended(40, 0) != nil })
	if got := f.ended(40, 0); !strings.HasPrefix(got.GetSentence(), want) || len(got.GetExits()) != 2 || !got.GetExits()[1].GetEndedBySupervisor() {
		t.Errorf("the report is %v", got)
	}
	f.patiently("reaped", func() bool { return f.reaped(40) })
}
