package pmi

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// tree starts the process managers of nodes with one task each.
func tree(t *testing.T, s shape, count int) []*node {
	t.Helper()
	return s.start(t, slices.Repeat([]int{1}, count)...)
}

// fenceAll has all nodes pass a fence.
func fenceAll(t *testing.T, nodes []*node, fence uint64) {
	t.Helper()
	var group sync.WaitGroup
	for i, n := range nodes {
		group.Go(func() {
			if _, err := n.member.Gather(t.Context(), fence, nil); err != nil {
				t.Errorf("node %d: %v", i, err)
			}
		})
	}
	within(t, group.Wait)
}

// enter has a node enter a fence that is not expected to complete.
func (n *node) enter(t *testing.T, fence uint64) {
	go func() { _, _ = n.member.Gather(t.Context(), fence, nil) }()
}

// await waits until the member's state meets a condition.
func (n *node) await(t *testing.T, isMet func(*Member) bool) {
	t.Helper()
	within(t, func() {
		for met := false; !met && t.Context().Err() == nil; time.Sleep(time.Millisecond) {
			n.member.mu.Lock()
			met = isMet(n.member)
			n.member.mu.Unlock()
		}
	})
}

// reset ends a link as a network does: what was on its way is lost.
func (l *link) reset() {
	if l != nil {
		_ = l.conn.(*net.TCPConn).SetLinger(0)
		l.abandon()
	}
}

// disturb cuts one link of a member at either end, or pauses the member.
func disturb(m *Member, random *rand.Rand) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch children := m.children.all; {
	case random.IntN(4) == 0:
		time.Sleep(time.Duration(random.IntN(3000)) * time.Microsecond)
	case random.IntN(2) == 0 && len(children) > 0:
		children[random.IntN(len(children))].link.reset()
	default:
		m.parent.link.reset()
	}
}

func TestEveryRankSeesEveryKeyThoughLinksAreCutAndRelaysPause(t *testing.T) {
	const rounds = 12
	for seed := range uint64(4) {
		random := rand.New(rand.NewPCG(seed, 91))
		width, count := 1+random.IntN(3), 14+random.IntN(12)
		t.Run(fmt.Sprintf("seed %d: %d nodes, width %d", seed, count, width), func(t *testing.T) {
			var perNode []int
			for range count {
				perNode = append(perNode, 1+random.IntN(2))
			}
			times := DefaultTimes
			times.Retry = time.Millisecond
			nodes := shape{width: uint32(width), times: times, onDemand: seed%2 == 0}.start(t, perNode...)
			all := tasks(t, nodes)
			initialise(all)
			within(t, func() {
				for round := range rounds {
					var disturber sync.WaitGroup
					disturber.Go(func() {
						for range count {
							disturb(nodes[random.IntN(count)].member, random)
							time.Sleep(time.Duration(random.IntN(100)) * time.Microsecond)
						}
					})
					each(all, func(c *task) {
						c.ask(fmt.Sprintf("cmd=put kvsname=kvs_17.0 key=k%d value=%d-%d", c.rank, c.rank, round))
						c.expect(c.ask("cmd=barrier_in"), "cmd=barrier_out rc=0")
					})
					disturber.Wait()
					for i, n := range nodes {
						for rank := range all {
							if got, _ := n.server.get(fmt.Sprint("k", rank)); got != fmt.Sprintf("%d-%d", rank, round) {
								t.Errorf("round %d: node %d has %q of rank %d", round, i, got, rank)
							}
						}
					}
				}
			})
			for _, n := range nodes {
				n.alive(t)
			}
		})
	}
}

func TestAMemberHearsOneFrameFromEachNeighbourInAFence(t *testing.T) {
	for _, c := range []struct{ nodes, width int }{{3000, 32}, {500, 499}} {
		nodes := tree(t, shape{width: uint32(c.width), times: DefaultTimes}, c.nodes)
		var want []byte
		for i := range nodes {
			want = binary.BigEndian.AppendUint16(want, uint16(i))
		}
		var group sync.WaitGroup
		for i, n := range nodes {
			group.Go(func() {
				if all, err := n.member.Gather(t.Context(), 1, want[2*i:2*i+2]); err != nil || !bytes.Equal(all, want) {
					t.Errorf("node %d got %d bytes, not the data of all nodes in their order: %v", i, len(all), err)
				}
			})
		}
		group.Wait()
		for i, n := range nodes {
			n.member.mu.Lock()
			links := []*link{n.member.parent.link}
			for _, child := range n.member.children.all {
				links = append(links, child.link)
			}
			links = slices.DeleteFunc(links, func(l *link) bool { return l == nil })
			if len(links) > c.width+1 || slices.ContainsFunc(links, func(l *link) bool { return l.received > 1 }) {
				t.Errorf("%+v: node %d has %d links, or got several frames on one", c, i, len(links))
			}
			n.member.mu.Unlock()
		}
		for _, n := range slices.Backward(nodes) {
			n.stop()
			if named := n.named.Load(); named > 0 { // each costs a supervisor an expansion of the whole node list
				t.Fatalf("%+v: a member has looked up %d names without a failure", c, named)
			}
		}
	}
}

func TestRelayedDataReachesEveryNodeFromEveryNode(t *testing.T) {
	const count = 15
	for _, width := range []uint32{0, 2} {
		nodes := tree(t, shape{width: width, times: DefaultTimes}, count)
		fenceAll(t, nodes, 1)
		for from, n := range nodes {
			for to := range nodes {
				n.member.Relay(to, fmt.Appendf(nil, "%d to %d", from, to))
			}
		}
		for to, n := range nodes {
			var got, want []string
			within(t, func() {
				for from := range nodes {
					got, want = append(got, <-n.relayed), append(want, fmt.Sprintf("from %d: %d to %d", from, from, to))
				}
			})
			slices.Sort(got)
			slices.Sort(want)
			if !slices.Equal(got, want) {
				t.Errorf("width %d: node %d got %q", width, to, got)
			}
		}
	}
}

func TestRelayedDataForAPausedNodeIsBoundedAndCostsNoConnection(t *testing.T) {
	nodes := tree(t, shape{width: 1, times: DefaultTimes}, 3)
	fenceAll(t, nodes, 1)
	root, paused := nodes[0].member, nodes[1].member
	l := root.children.all[0].link
	paused.mu.Lock()
	data := make([]byte, 64<<10)
	for range 8 * maxOffered / len(data) {
		root.Relay(2, data)
	}
	l.mu.Lock()
	queued := len(l.queue) * len(data)
	l.mu.Unlock()
	paused.mu.Unlock()
	fenceAll(t, nodes, 2)
	if queued > maxOffered+len(data) || root.children.all[0].link != l {
		t.Errorf("%d bytes were queued; the link has survived: %t", queued, root.children.all[0].link == l)
	}
}

func TestADeadRelayIsTheOnlyNodeThatIsBlamed(t *testing.T) {
	const dead = 1 // it has children and grandchildren
	times := DefaultTimes
	times.Lost, times.Refused = testTimes.Lost, testTimes.Refused
	nodes := tree(t, shape{width: 2, times: times}, 15)
	fenceAll(t, nodes, 1)
	nodes[dead].kill()
	survivors := slices.Delete(slices.Clone(nodes), dead, dead+1)
	for _, n := range survivors {
		n.enter(t, 2)
	}
	blame := regexp.MustCompile(`^(node n2 is lost|the tasks on node n2 have ended|node n\d+ cannot reach node n2 )`)
	for _, n := range survivors {
		if f := n.failed(t); !blame.MatchString(f.Sentence) {
			t.Errorf("node %d: %+v", n.member.c.Node, f)
		}
	}
}

func TestARelayThatEndsStaysUntilItsChildrenHaveTheLastResult(t *testing.T) {
	nodes := tree(t, shape{width: 1, times: DefaultTimes}, 3)
	relay, leaf := nodes[1], nodes[2]
	result := make(chan []byte, 1)
	go func() {
		all, _ := leaf.member.Gather(t.Context(), 1, []byte("leaf"))
		result <- all
	}()
	relay.await(t, func(m *Member) bool { return m.children.all[0].hasContributed })
	leaf.member.mu.Lock() // It is cut off and paused, while the others pass the fence and end.
	leaf.member.parent.link.reset()
	fenceAll(t, nodes[:2], 1)
	nodes[0].stop()
	var ending sync.WaitGroup
	ending.Go(relay.stop)
	<-relay.member.closing
	leaf.member.mu.Unlock()
	within(t, func() {
		if all := <-result; string(all) != "leaf" {
			t.Errorf("the leaf got %q", all)
		}
		ending.Wait()
	})
	leaf.alive(t)
}

func TestADepartureWaitsAtARelayForTheFenceThatItsNodeHasEntered(t *testing.T) {
	nodes := tree(t, shape{width: 1, times: DefaultTimes}, 3)
	nodes[2].enter(t, 1)
	nodes[1].await(t, func(m *Member) bool { return m.children.all[0].hasContributed })
	nodes[2].member.Left(2)
	within(t, nodes[2].stop)
	fenceAll(t, nodes[:2], 1)
	nodes[0].alive(t)
	nodes[0].enter(t, 2) // The relay has entered no fence, so only the root can miss the node.
	if f := nodes[0].failed(t); !strings.Contains(f.Sentence, " on node n3 ") {
		t.Errorf("%+v", f)
	}
}

func TestAStepWithoutMPIConnectsOnlyToTellOfAFailedTask(t *testing.T) {
	onDemand := shape{width: 2, times: DefaultTimes, onDemand: true}
	nodes := tree(t, onDemand, 15)
	for i, n := range slices.Backward(nodes) {
		n.member.Left(i)
		n.stop()
		if n.member.parent.isNeeded {
			t.Errorf("node %d has connected", i)
		}
	}
	nodes = tree(t, onDemand, 15)
	nodes[0].enter(t, 1)
	nodes[14].member.Left(14)
	nodes[14].member.NoteFailedTask()
	within(t, nodes[14].stop)
	if f := nodes[0].failed(t); !strings.HasPrefix(f.Sentence, "task 14 on node n15 has left") {
		t.Errorf("%+v", f)
	}
}

func TestAFramesCodeIsThatOfRelease012(t *testing.T) {
	got := frame{kindPart, []byte("pairs")}.code(testKey, 7)
	if want := keyed(testKey, []byte{0, 0, 0, 0, 0, 0, 0, 7}, []byte("\x01pairs")); !bytes.Equal(got, want) {
		t.Errorf("%x, want %x", got, want)
	}
}
