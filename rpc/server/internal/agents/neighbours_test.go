package agents

import (
	"fmt"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func specsOf(n int) map[uint32]*apiv1.NodeSpec {
	specs := map[uint32]*apiv1.NodeSpec{}
	for i := range uint32(n) {
		specs[i+1] = nodeSpec(fmt.Sprintf("n%d", i+1))
	}
	return specs
}

// Whoever asks knows all others of a small cluster, and of a large one as many as the book takes, each node others; every node is known to about as
// many as it knows.
func TestAPeerBookHasAllOthersOrASampleOfItsOwn(t *testing.T) {
	for _, n := range []int{1, 2, 3, 256, 257, 258, 1000, 4096} {
		k := newBook(specsOf(n), nil, 7)
		known := map[string]int{}
		var first []string
		for number := range uint32(n) {
			b := k.of(number + 1)
			names := map[string]bool{}
			var list []string
			for _, p := range b.Peers {
				names[p.Name] = true
				known[p.Name]++
				list = append(list, p.Name)
			}
			if len(b.Peers) != min(n-1, 256) || len(names) != len(b.Peers) || names[fmt.Sprintf("n%d", number+1)] || b.Nodes != uint32(n) || b.Limit != 7 {
				t.Fatalf("%d nodes: node %d has %d peers, %d different", n, number+1, len(b.Peers), len(names))
			}
			slices.Sort(list)
			if number == 0 {
				first = list
			} else if n == 4096 && slices.Equal(first, list) {
				t.Errorf("nodes 1 and %d have the same sample", number+1)
			}
		}
		if again := newBook(specsOf(n), nil, 7); again.version != k.version {
			t.Errorf("%d nodes: two controllers have different versions", n)
		}
		if n == 4096 {
			least, most := n, 0
			for _, count := range known {
				least, most = min(least, count), max(most, count)
			}
			t.Logf("of 4,096 nodes each is known to %d to %d others", least, most)
			if len(known) != n || least < 128 || most > 512 {
				t.Errorf("%d nodes are known, to %d to %d others", len(known), least, most)
			}
		}
	}
}

// A batch job runs on its first node alone: its supervisor is asked by nobody else. Steps over several nodes are asked about by those that have them.
func TestSupervisorsAreNamedToWhomHasTheStepToo(t *testing.T) {
	placement := &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: []uint32{1, 2}}}}
	m := missing{question: &nodev1.PeerQuestion{Node: 2}, addresses: []string{"b:1", "b:2"}, steps: []*apiv1.Step{
		{Placement: placement}, {Placement: &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: []uint32{2}}}}}}}
	if q := m.ask(1); !slices.Equal(q.Supervisors, []string{"b:1"}) {
		t.Errorf("question %v", q)
	}
}

// Each change of the count must also renew the book at once, which a new value of downs does.
func TestPeerBooksNeitherCountNorListNodesWithoutAMachine(t *testing.T) {
	b := newNeighbours()
	b.node(1, &apiv1.Node{Spec: nodeSpec("fixed"), State: apiv1.NodeState_NODE_STATE_UP})
	counted := uint32(1)
	for _, step := range []struct {
		power apiv1.PowerState
		nodes uint32
	}{{pools.Down, 1}, {pools.Starting, 1}, {pools.Up, 2}, {pools.Stopping, 1}, {pools.Down, 1}} {
		node := &apiv1.Node{Spec: nodeSpec("pooled"), State: apiv1.NodeState_NODE_STATE_DOWN, Power: &apiv1.NodePower{State: step.power}}
		if step.power == pools.Up {
			node.State = apiv1.NodeState_NODE_STATE_UP
		}
		downs := b.downs
		b.node(2, node)
		book := newBook(b.specs, b.down, 1).of(1)
		if book.Nodes != step.nodes || len(book.Peers) != int(step.nodes)-1 {
			t.Errorf("%v: the book is %v", step.power, book)
		}
		if isRenewed := b.downs != downs; isRenewed != (step.nodes != counted) {
			t.Errorf("%v: renewed at once: %v", step.power, isRenewed)
		}
		counted = step.nodes
	}
}
