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
