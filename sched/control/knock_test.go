package control

import (
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// The state has a node before the call that proposed its join goes on, if that ever does.
func TestANodeIsNotLostWhileItJoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(5)
		join := &nodev1.JoinRequest{
			Spec:     &apiv1.NodeSpec{Name: "late", AgentAddress: "late:1", TaskAddress: "late", Cpus: 1, MemoryMb: 1},
			Instance: &apiv1.Instance{BootId: "boot", Nonce: "1"},
		}
		term, err := r.control.current()
		if err != nil {
			t.Fatal(err)
		}
		for _, when := range []string{"for the first time", "after it was lost"} {
			time.Sleep(2 * time.Minute)
			if n := r.log.View().NodeByName("late"); n.GetState() == apiv1.NodeState_NODE_STATE_UP {
				t.Fatalf("it is silent, and not lost: %v", n)
			}
			cmd, _, _ := term.admit(r.log.View(), join, time.Now())
			r.must(cmd)
			time.Sleep(5 * time.Second)
			if n := r.log.View().NodeByName("late"); n.State != apiv1.NodeState_NODE_STATE_UP || n.Suspect {
				t.Errorf("it joins %s: %s", when, n.Reason)
			}
		}
	})
}
