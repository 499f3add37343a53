package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func joinOfRebootedN1(sinceOutage bool) *logv1.JoinNode {
	return &logv1.JoinNode{Spec: nodeSpec("n1", 8, 4), Instance: instance("next", "x"), TakesOver: true, SilentSinceOutage: sinceOutage}
}

func TestAJobThatNeverRanWaitsWhenItsNodeReboots(t *testing.T) {
	for _, c := range []struct {
		name             string
		featureLevel     uint32
		sinceOutage      bool
		state            apiv1.JobState
		faults, launches int
	}{
		{"a power cut", level.PowerCuts, true, jobPending, 0, 0},
		{"one node", level.PowerCuts, false, jobPending, 1, 1},
		{"the released level", level.PowerCuts - 1, false, apiv1.JobState_JOB_STATE_NODE_FAIL, 1, 0},
	} {
		r, spec := rigOfFourNodes(t, c.featureLevel), batchSpec()
		spec.Requeue = false
		job := r.submit(alice, spec)
		r.must(member, &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Partition: "main", Placement: r.placement(1, 0, 1)})
		r.must(member, joinOfRebootedN1(c.sinceOutage))
		status, n := r.check().Job(job).Status, r.check().Node(1)
		if status.State != c.state || int(status.LaunchFailures) != c.launches || len(n.Faults) != c.faults || n.LaunchFailures != 0 {
			t.Errorf("%s: the job is %s, and the node %s", c.name, text(status), text(n))
		}
	}
}

func TestWorkLostInAPowerCutIsNotChargedToItsNode(t *testing.T) {
	for _, sinceOutage := range []bool{true, false} {
		for name, loss := range map[string]func(uint32, *apiv1.Fence) proto.Message{
			"a reboot": func(uint32, *apiv1.Fence) proto.Message { return joinOfRebootedN1(sinceOutage) },
			"silence": func(uint32, *apiv1.Fence) proto.Message {
				return &logv1.LoseNode{Node: 1, Epoch: 1, SilentSinceOutage: sinceOutage}
			},
			"its peers": func(job uint32, fence *apiv1.Fence) proto.Message {
				return &logv1.EndAttempt{JobId: job, Fence: fence, Failure: classHardware, FaultNode: 1, SilentSinceOutage: sinceOutage}
			},
		} {
			r, spec := rigOfFourNodes(t, level.PowerCuts), batchSpec()
			spec.Requeue, spec.AutomaticRecovery = true, true
			job := r.submit(alice, spec)
			r.must(member, loss(job, r.start(job, r.placement(1, 0, 1))))
			a, n := r.check().Attempt(job, 1), r.check().Node(1)
			if a.FinalState != jobPending || (len(n.Faults) == 0) != sinceOutage {
				t.Errorf("%s, since an outage %t: the attempt is %s, and the node %s", name, sinceOutage, text(a), text(n))
			}
		}
	}
}
