package fsm

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// poolWalk adds changes of power and of the pool to the random walk, whose nodes are the pool's.
type poolWalk struct {
	*walk
	pool poolRig
}

func (w poolWalk) configuring() *logv1.Configure {
	return poolChange(func(p *apiv1.NodePool) {
		p.Nodes, p.MinNodes = pick(w.walk, []string{"n[1-6]", "n[1-6]", "n[1-4]"}), uint32(w.rng.Intn(2))
		p.Shape = &apiv1.NodeShape{Cpus: 1, MemoryMb: pick(w.walk, []uint64{100, 100, 100, 100, 2000})}
		p.GetPrograms().Persistent = w.chance(70)
	})
}

func (w poolWalk) powering() proto.Message {
	number := uint32(1 + w.rng.Intn(6))
	n := w.m.s.Node(number)
	switch power := n.GetPower().GetState(); {
	case n == nil || w.chance(3):
		return w.configuring()
	case w.chance(5):
		return w.pool.finishOf(w.chance(50), number)
	case power == pools.Stopping:
		return w.pool.finishOf(w.chance(80), number)
	case power == pools.Down:
		return requestOf(pick(w.walk, []apiv1.PowerCause{causeJob, causeOperator}), slices.Compact([]uint32{number, uint32(1 + w.rng.Intn(6))})...)
	case power == pools.Starting && w.chance(5):
		return w.pool.failOf(number)
	case power == pools.Starting && n.Power.JoinTokenId == "":
		return w.pool.issueOf(number)
	case power == pools.Starting && identity.HostRemoved(&w.m.s.View, n.Spec.Name):
		return enrolmentOf(n.Spec.Name, n.Power.JoinTokenId, w.pool.machineOf(number))
	case power == pools.Starting:
		return joinOf(nodeSpec(n.Spec.Name, 8, 4), w.pool.machineOf(number))
	case len(n.Owners) == 0 && w.chance(70):
		return &logv1.Tick{}
	}
	release := releaseOf(pick(w.walk, []apiv1.PowerCause{causeIdle, causeOperator, causeReplacement, causeEvicted}), number)
	release.GetRelease().WhenIdle = w.chance(20)
	return release
}

func TestPoolsKeepTheirGuaranteesInARandomWalk(t *testing.T) {
	releases, busyRefusals := 0, 0
	for seed := range int64(12) {
		w := poolWalk{walk: newWalk(t, seed)}
		w.pool = poolRig{nodeRig{w.rig}}
		w.must(root, w.configuring())
		before := w.check()
		for range 1200 {
			cmd, _ := w.next()
			if w.chance(25) {
				cmd = command(w.powering())
			}
			result := w.entry(cmd)[0]
			after := w.check()
			if cmd.GetChangePower().GetRequest() != nil && result.Refusal == nil {
				was, is := pools.Named(before, "p").Counts.Machines(), pools.Named(after, "p").Counts.Machines()
				if is > max(was, 4) {
					t.Fatalf("seed %d: %d machines exist after %v", seed, is, cmd)
				}
			}
			if cmd.GetChangePower().GetRelease() != nil {
				number := cmd.GetChangePower().Nodes[0]
				wasBusy := before.Node(number).State == nodeUp && len(before.Node(number).Owners) > 0
				hasWork := len(slices.Collect(before.NodeAttempts(number))) > 0 // An eviction takes a spare at once.
				if wasBusy && hasWork && pools.IsOff(after.Node(number)) {
					t.Fatalf("seed %d: busy node %d was released by %v", seed, number, cmd)
				}
				if releases++; wasBusy {
					busyRefusals++
				}
			}
			before = after
		}
		w.pool.checkSnapshot()
	}
	if releases < 100 || busyRefusals < 20 {
		t.Errorf("the walk tried only %d releases, %d of busy nodes", releases, busyRefusals)
	}
}
