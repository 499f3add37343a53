package simulated

import (
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func TestLateRenewalsAndEndedAttemptsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, err := New(Config{Spec: &apiv1.NodeSpec{Name: "v1"}, Dir: t.TempDir(), Client: client.OpenDirect(client.Direct{})})
		if err != nil {
			t.Fatal(err)
		}
		renewAfter := func(pause time.Duration, want nodev1.WorkState) {
			time.Sleep(pause)
			sync := a.newSync("c1")
			sync.Apply(&nodev1.SyncResponse{
				Grant:   &nodev1.Grant{Sequence: sync.Request.Sequence, LeaseMs: 10_000, FenceWindowMs: 5000},
				Desired: []*nodev1.DesiredAttempt{{Job: &apiv1.Job{Id: 1}, Want: want, StopsItself: true}},
			})
		}
		for _, seconds := range []time.Duration{1, 9, 11, 16} {
			renewAfter(seconds*time.Second, nodev1.WorkState_WORK_STATE_RUNNING)
		}
		renewAfter(time.Second, nodev1.WorkState_WORK_STATE_ENDED)
		want := Counters{Syncs: 5, ExpiredLeases: 2, SelfFenced: 1, EndedAttempts: 1}
		if status := a.Status(); status.Counters != want || status.LeastLease != -6*time.Second {
			t.Errorf("%+v", status)
		}
	})
}

func TestAStepAndItsCleanupAreReportedUntilAcknowledged(t *testing.T) {
	a, err := New(Config{Spec: &apiv1.NodeSpec{Name: "v1"}, Dir: t.TempDir(), Client: client.OpenDirect(client.Direct{})})
	if err != nil {
		t.Fatal(err)
	}
	// order answers a Sync, and returns the next one.
	order := func(want nodev1.WorkState, acknowledged uint64) *nodev1.SyncRequest {
		step := &nodev1.DesiredStep{Want: want, Ranks: []uint32{7}, Step: &apiv1.Step{Spec: &apiv1.StepSpec{Args: []string{"true"}}}}
		sync := a.newSync("c1")
		sync.Apply(&nodev1.SyncResponse{
			Grant:        &nodev1.Grant{Sequence: sync.Request.Sequence, LeaseMs: 600_000},
			Desired:      []*nodev1.DesiredAttempt{{Job: &apiv1.Job{Id: 1}, Want: want, Steps: []*nodev1.DesiredStep{step}}},
			Acknowledged: acknowledged,
		})
		return a.newSync("c1").Request
	}
	if sync := order(nodev1.WorkState_WORK_STATE_PREPARED, 0); sync.Actual[0].Steps[0].State != nodev1.WorkState_WORK_STATE_PREPARED {
		t.Fatalf("the step is not prepared: %v", sync)
	}
	for range 2 {
		if sync := order(nodev1.WorkState_WORK_STATE_RUNNING, 0); len(sync.Reports) != 1 || sync.Reports[0].GetStepEnded() == nil {
			t.Fatalf("the step's end is not reported: %v", sync)
		}
	}
	if sync := order(nodev1.WorkState_WORK_STATE_ENDED, 1); len(sync.Reports) != 1 || sync.Reports[0].GetAttemptReaped() == nil {
		t.Fatalf("cleanup is not confirmed: %v", sync)
	}
	if sync := order(nodev1.WorkState_WORK_STATE_ENDED, 2); len(sync.Reports)+len(sync.Actual) != 0 {
		t.Fatalf("something is left: %v", sync)
	}

	if step, _ := (host{a}).Step(1, 0, 0); !step.Over || step.Exits[0].FirstRank != 7 || step.Exits[0].Signal != 0 {
		t.Errorf("a late srun reads %+v", step)
	}
}
