package fsm

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/admission"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func (r *rig) placeWithLimit(job, limitS uint32, p *apiv1.Placement) string {
	attempt := r.m.s.Job(job).Status.Attempt + 1
	place := &logv1.Place{JobId: job, Attempt: attempt, PlacementNumber: 1, Placement: p, Partition: "main", TimeLimitS: limitS}
	return r.do(member, place).Refusal.GetReason()
}

func TestATimeLimitIsLoweredOnlyToTheMinimumAndOnlyForOneAttempt(t *testing.T) {
	r := mailRig(t)
	plain, flexible := batchSpec(), batchSpec()
	plain.TimeLimitS = 3600
	flexible.TimeLimitS, flexible.TimeMinS, flexible.Requeue = 3600, 600, true
	fixed, job := r.submit(alice, plain), r.submit(alice, flexible)
	p := r.placement(1, 0, 1)
	for _, wrong := range []struct{ job, limitS uint32 }{{fixed, 1800}, {job, 599}, {job, 3601}} {
		if reason := r.placeWithLimit(wrong.job, wrong.limitS, p); reason != "PLACEMENT_UNASKED" {
			t.Errorf("job %d with %d s: %q", wrong.job, wrong.limitS, reason)
		}
	}
	if reason := r.placeWithLimit(job, 900, p); reason != "" {
		t.Fatal(reason)
	}
	attempt := r.m.s.Attempt(job, 1)
	r.must(member, &logv1.StartAttempt{JobId: job, Fence: attempt.Fence, Prepared: prepared(p)})
	if shown := r.check().Job(job).Status.TimeLimitS; attempt.TimeLimitS != 900 || shown != 900 {
		t.Errorf("the attempt has %d s and the job shows %d s, want 900", attempt.TimeLimitS, shown)
	}
	r.must(root, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}})
	r.report(1, job, attempt.Fence, &logv1.AttemptReaped{})
	if limit := r.check().Job(job).Status.TimeLimitS; limit != 3600 {
		t.Errorf("the requeued job has %d s, want 3600", limit)
	}
}

func TestAJobWithAMinimumIsLoweredToItsDeadline(t *testing.T) {
	r := mailRig(t)
	spec := batchSpec()
	spec.TimeLimitS, spec.TimeMinS = 600, 300
	spec.Deadline = &timestamppb.Timestamp{Seconds: r.check().Now().Seconds + 420}
	job, p := r.submit(alice, spec), r.placement(1, 0, 1)
	if reason := r.placeWithLimit(job, 0, p); reason != "" {
		t.Fatal(reason)
	}
	r.must(member, &logv1.StartAttempt{JobId: job, Fence: r.m.s.Attempt(job, 1).Fence, Prepared: prepared(p)})
	status := r.check().Job(job).Status
	if end := status.StartTime.Seconds + int64(status.TimeLimitS); end != spec.Deadline.Seconds {
		t.Errorf("with a limit of %d s the job ends at %d, want %d", status.TimeLimitS, end, spec.Deadline.Seconds)
	}
}

func TestAJobWithAMinimumGetsWhatItsPartitionAllows(t *testing.T) {
	r := mailRig(t)
	configuration := testConfiguration()
	configuration.Partitions[0].MaxTimeS, configuration.Partitions[0].DefaultTimeS = 1800, 0
	r.must(root, &logv1.Configure{Configuration: configuration})
	spec := batchSpec()
	spec.TimeLimitS, spec.TimeMinS = 3600, 600
	job := r.submit(alice, spec)
	if limit := r.check().Job(job).Status.TimeLimitS; limit != 1800 {
		t.Errorf("the job has %d s, want 1800", limit)
	}
	for _, wrong := range []struct{ limitS, minS uint32 }{{3600, 1860}, {600, 660}} {
		spec.TimeLimitS, spec.TimeMinS = wrong.limitS, wrong.minS
		if refusal, _ := admission.ValidateSpec(r.check(), spec, alice); refusal.GetReason() != "TIME_LIMIT_INVALID" {
			t.Errorf("%+v: %v", wrong, refusal)
		}
	}
}

func TestAPlacementMustMeetTheMinimumsAndEitherListOfFeatures(t *testing.T) {
	for name, c := range map[string]struct {
		request *apiv1.ResourceRequest
		want    string
	}{
		"enough":           {&apiv1.ResourceRequest{TmpDiskMb: 1000, MinCpusPerNode: 2}, ""},
		"too little disk":  {&apiv1.ResourceRequest{TmpDiskMb: 1001}, "PLACEMENT_UNASKED"},
		"too few CPUs":     {&apiv1.ResourceRequest{MinCpusPerNode: 3}, "PLACEMENT_UNASKED"},
		"preferred":        {&apiv1.ResourceRequest{Constraint: "old", Prefer: "new"}, ""},
		"required":         {&apiv1.ResourceRequest{Constraint: "new", Prefer: "future"}, ""},
		"neither features": {&apiv1.ResourceRequest{Constraint: "old", Prefer: "future"}, "PLACEMENT_UNASKED"},
	} {
		r := newRig(t)
		r.boot()
		for _, feature := range []string{"new", "old"} {
			node := nodeSpec(feature, 4, 0)
			node.Features, node.TmpDiskMb = []string{feature}, 1000
			r.must(agentOf(feature), &logv1.JoinNode{Spec: node, Instance: instance("boot", feature)})
		}
		spec := batchSpec()
		spec.Resources = c.request
		if reason := r.placeWithLimit(r.submit(alice, spec), 0, r.placement(0b11, 0, 1)); reason != c.want {
			t.Errorf("%s: %q, want %q", name, reason, c.want)
		}
	}
}
