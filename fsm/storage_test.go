package fsm

import (
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func unmounted() *apiv1.StorageFault {
	return &apiv1.StorageFault{Code: "UNREACHABLE_1", Directory: "/data/run", Message: "/data is not mounted"}
}

func TestStorageOutageUsesNoTriesAndDrainsNoNode(t *testing.T) {
	r := twoNodes(t)
	job := r.submit(alice, batchSpec())
	const tries = shortStorageTries + 1
	for n := uint32(1); n <= tries; n++ {
		r.must(member, &logv1.Place{JobId: job, Attempt: n, PlacementNumber: 1, Partition: "main", Placement: r.placement(1, 0, 1)})
		fence := r.m.s.Attempt(job, n).Fence
		r.report(1, job, fence, &logv1.PrepareFailed{Sentence: "/data is not mounted", StorageFault: unmounted()})
		r.must(member, &logv1.EndAttempt{JobId: job, Fence: fence, Failure: classLaunch, Sentence: "/data is not mounted", FaultNode: 1})
		r.report(1, job, fence, &logv1.AttemptReaped{})
	}
	s := r.status(job)
	if s.State != jobPending || s.Held != 0 || s.LaunchFailures != 0 || s.StorageFailures != tries || s.NotBefore.Seconds > r.ms/1000+longStorageDelayS {
		t.Errorf("the job is %s", text(s))
	}
	if n := r.m.s.Node(1); n.Drain || n.LaunchFailures != 0 {
		t.Errorf("the node is %s", text(n))
	}
	r.start(job, r.placement(1, 0, 1))
	if s := r.status(job); s.StorageFault != nil || s.StorageFailures != 0 {
		t.Errorf("after the start the job is %s", text(s))
	}
}

func TestFailureDuringAnOutageRequeuesOnlyJobsThatRecover(t *testing.T) {
	for recovers, want := range map[bool]apiv1.JobState{true: jobPending, false: apiv1.JobState_JOB_STATE_FAILED} {
		r := twoNodes(t)
		spec := batchSpec()
		spec.Requeue, spec.AutomaticRecovery = true, recovers
		job := r.submit(alice, spec)
		fence := r.start(job, r.placement(1, 0, 1))
		r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 1, 0), StorageFault: unmounted()})
		r.report(1, job, fence, &logv1.AttemptReaped{})
		if s := r.status(job); s.State != want || s.StalledRestarts != 0 {
			t.Errorf("recovers %v: the job is %s", recovers, text(s))
		}
		if n := r.m.s.Node(1); len(n.Faults) != 0 {
			t.Errorf("recovers %v: the node is %s", recovers, text(n))
		}
	}
}

func TestRecordedMountsAreBounded(t *testing.T) {
	var older []string
	for i := range bounds.MaxStoragePaths {
		older = append(older, "/"+string(rune('A'+i)))
	}
	if got := attempts.MergePaths(older, []string{"/new"}); !slices.Equal(got, []string{"/new"}) {
		t.Errorf("merged: %v", got)
	}
}
