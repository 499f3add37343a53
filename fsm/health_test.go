package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestOnlyALaunchOnGPUsWithoutADriverOrAFabricIsRequeued(t *testing.T) {
	for _, c := range []struct {
		level    uint32
		code     string
		requeues bool
	}{
		{level.UnreadyGPUs, "GPU_DRIVER_UNKNOWN", true},
		{level.UnreadyGPUs, "GPU_FABRIC", true},
		{level.UnreadyGPUs - 1, "GPU_FABRIC", false},
	} {
		r := newRig(t)
		r.bootAt(c.level)
		r.join("n1", 8, 4)
		running := r.submit(alice, batchSpec())
		r.start(running, r.placement(1, 1, 1))
		launching, _ := r.placeOnGPU(1, 1)
		onSoundGPU, _ := r.placeOnGPU(2, 1)
		n, failure := r.m.s.Node(1), &apiv1.Condition{Owner: "gpu", Code: c.code, Severity: conditionFailed, GpuMask: []uint64{0b11}}
		r.must(agentOf("n1"), &logv1.ReportHealth{Node: 1, Epoch: n.Epoch, Instance: n.Instance, Conditions: []*apiv1.Condition{failure}})
		v := r.check()
		if a := v.Attempt(launching, 1); (a.FinalState == jobPending) != c.requeues || r.status(launching).LaunchFailures > 0 {
			t.Errorf("%+v: %s", c, text(a))
		}
		if v.Attempt(running, 1).State != attemptRunning || v.Attempt(onSoundGPU, 1).State != attemptPreparing {
			t.Errorf("%+v: another job has ended", c)
		}
	}
}
