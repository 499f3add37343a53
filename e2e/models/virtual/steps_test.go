package virtual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// gangNodes is how many nodes the job has that loses one; it has a spare besides.
const gangNodes = 4

// TestALeaderKilledAtEachStepOfARecovery has a node of a gang die, and the leader, a member of a real Raft group, before and after each decision that it
// makes because of that. Exactly one attempt follows, and no process of it runs beside one of the first.
func TestALeaderKilledAtEachStepOfARecovery(t *testing.T) {
	points, took := loseNode(t, loss{settings: shortLeases})
	t.Logf("%v, by way of %v", took, points)
	for _, want := range []string{"SuspectNode", "EndAttempt", "FenceNode", "Place", "StartAttempt"} {
		if !slices.Contains(points, "before "+want) {
			t.Errorf("no %s: %v", want, points)
		}
	}
	longest := took
	for i := range points {
		_, took := loseNode(t, loss{settings: shortLeases, at: i + 1})
		longest = max(longest, took)
		// An election, and a fresh lease and window from then on.
		if took > 12*time.Second {
			t.Errorf("killed at %s: it took %v", points[i], took)
		}
	}
	t.Logf("at most %v", longest)
}

var shortLeases = &apiv1.Settings{LeaseMs: 2000, FenceWindowMs: 1000, LostAfterMs: 30_000}

// TestARecoveryKeepsItsBounds holds the time from the death of a node to the next start against what is promised, whichever node dies at whichever moment.
func TestARecoveryKeepsItsBounds(t *testing.T) {
	cases := []struct {
		name string
		loss
		bound time.Duration
	}{
		{"lease 2 s", loss{settings: shortLeases}, 5 * time.Second},
		{"lease 2 s, and the leader dies too", loss{settings: shortLeases, together: true}, 8 * time.Second},
		{"default bounds", loss{settings: &apiv1.Settings{}}, 20 * time.Second},
		{"default bounds, on silence alone", loss{settings: &apiv1.Settings{}, blind: true}, 70 * time.Second},
	}
	took := make([][]time.Duration, len(cases))
	first, n := seeds(t, 12, 2000)
	for seed := first; seed < first+n && !t.Failed(); seed++ {
		i := seed % uint64(len(cases))
		c := cases[i]
		c.seed = seed
		_, d := loseNode(t, c.loss)
		if took[i] = append(took[i], d); d > c.bound || t.Failed() {
			t.Errorf("seed %d, %s: it took %v and may take %v", seed, c.name, d, c.bound)
		}
	}
	for i, all := range took {
		if slices.Sort(all); len(all) > 0 {
			t.Logf("%s: median %v, at most %v in %d seeds", cases[i].name, all[len(all)/2], all[len(all)-1], len(all))
		}
	}
}

// loss is how a node is lost.
type loss struct {
	// seed chooses the node, the moment and the delays of the network.
	seed     uint64
	settings *apiv1.Settings
	// at is the point of its decisions at which the leader dies, counted from 1; 0: at none. together: it dies with the node.
	at       int
	together bool
	// blind: the other nodes of the gang find out nothing.
	blind bool
}

// loseNode is one run. It returns all points and the time from the death of the node to the start of the next attempt.
func loseNode(t *testing.T, l loss) (points []string, took time.Duration) {
	at, rng := l.at, rand.New(rand.NewPCG(l.seed, 3))
	synctest.Test(t, func(t *testing.T) {
		g := &group{t: t, net: replica.NewInMemoryNetwork(), profile: replica.Development(), up: make([]*member, len(memberNames)),
			digests: map[uint64]uint64{}, acked: map[string]uint32{}, runs: map[uint32][2]uint32{},
			settings: l.settings}
		var mu sync.Mutex
		watching, leader, killed := false, 0, make(chan int, 1)
		g.at = func(member int, point string) {
			mu.Lock()
			defer mu.Unlock()
			if leader = member; !watching || strings.HasSuffix(point, "Tick") || strings.HasSuffix(point, "ExplainJobs") {
				return
			}
			if points = append(points, point); len(points) != at {
				return
			}
			for _, o := range memberNames { // Nothing that it says is heard from now on.
				g.net.Cut(memberNames[member], o)
				g.net.Cut(o, memberNames[member])
			}
			killed <- member
		}
		for i, name := range memberNames {
			g.disks = append(g.disks, replica.NewInMemoryDisk(name))
			g.start(i)
		}
		g.bootstrap()
		g.net.SetLatency(0, 3*time.Millisecond, 1+l.seed)
		players, stop := g.play(t.Context(), gangNodes+2, l)
		g.eventually("all nodes have joined", func() bool { return g.view().NodeCount() == len(players) })
		id := g.train(t.Context())
		runs := func(attempt uint32) func() bool {
			return func() bool {
				a := g.view().Attempt(id, attempt)
				return a != nil && a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING
			}
		}
		g.eventually("the job runs", runs(1))
		time.Sleep(3*time.Second + time.Duration(rng.IntN(4000))*time.Millisecond)

		mu.Lock()
		if watching = true; l.together {
			killed <- leader
		}
		mu.Unlock()
		lost := g.view().Node(g.view().Attempt(id, 1).Placement.Groups[0].Nodes[rng.IntN(gangNodes)]).Spec.Name
		died := time.Now()
		players[slices.IndexFunc(players, func(p *trainer) bool { return p.name == lost })].die()
		deposed := -1
		g.eventually("it runs again", func() bool {
			select {
			case deposed = <-killed:
				g.kill(deposed)
			default:
			}
			return runs(2)()
		})
		took = time.Since(died)
		mu.Lock()
		watching = false
		mu.Unlock()
		select {
		case deposed = <-killed: // after the last one
			g.kill(deposed)
		default:
		}
		if deposed >= 0 {
			time.Sleep(5 * time.Second)
			g.net.Heal()
			g.start(deposed)
		}
		time.Sleep(15 * time.Second)
		v := g.view()
		first, second := v.Attempt(id, 1), v.Attempt(id, 2)
		if v.Attempt(id, 3) != nil || !runs(2)() || first.State != apiv1.AttemptState_ATTEMPT_STATE_ENDED || first.FaultNode != lost {
			t.Errorf("killed at %d: first %v, second %v, third %v", at, first, second, v.Attempt(id, 3))
		}
		if g.failed != nil {
			t.Errorf("killed at %d: %v", at, g.failed)
		}
		stop()
		for i := range memberNames {
			g.net.Heal()
			g.kill(i)
		}
	})
	return points, took
}

func (g *group) eventually(what string, holds func() bool) {
	g.t.Helper()
	for began := time.Now(); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			g.t.Fatalf("not within two minutes: %s", what)
		}
	}
}

// trainer is a player that can die.
type trainer struct {
	*player
	kill func()
	left sync.WaitGroup
	dead bool // guarded by group.mu
}

// die takes the node's power: its processes are gone with it.
func (p *trainer) die() {
	p.g.mu.Lock()
	p.dead = true
	p.g.mu.Unlock()
	p.kill()
	p.left.Wait()
	for _, w := range p.works {
		if w.started && !w.over {
			w.over = true
			p.g.gone(w)
		}
	}
}

// play lets agents live whose tasks last, and who find out which of their peers are dead. stop ends them.
func (g *group) play(ctx context.Context, n int, l loss) (all []*trainer, stop func()) {
	for i := range n {
		life, kill := context.WithCancel(ctx)
		p := &trainer{kill: kill, player: &player{g: g, name: fmt.Sprintf("n%d", i+1), rng: rand.New(rand.NewPCG(1+l.seed, uint64(10+i))), works: map[string]*work{},
			instance: &apiv1.Instance{BootId: "boot", Nonce: fmt.Sprint(i)}, lasting: true}}
		p.findings = func(v *fsm.View, number uint32) []*nodev1.PeerFinding {
			if l.blind {
				return nil
			}
			return g.lookFor(v, number, all)
		}
		all = append(all, p)
		defer p.left.Go(func() { p.live(life) }) // when all are known
	}
	return all, func() {
		for _, p := range all {
			p.kill()
			p.left.Wait()
		}
	}
}

// lookFor answers for a node which of its silent gang peers are alive.
func (g *group) lookFor(v *fsm.View, number uint32, all []*trainer) (findings []*nodev1.PeerFinding) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for a := range v.NodeAttempts(number) {
		for _, group := range a.Placement.GetGroups() {
			for _, other := range group.Nodes {
				n := v.Node(other)
				if other == number || !n.GetSuspect() || a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
					continue
				}
				alive := slices.ContainsFunc(all, func(p *trainer) bool { return p.name == n.Spec.Name && !p.dead })
				findings = append(findings, &nodev1.PeerFinding{Node: other, Epoch: n.Epoch, JobId: a.JobId, Fence: a.Fence, Reached: alive})
			}
		}
	}
	return findings
}

// train submits a job over whole nodes that recovers, with a spare, when there are nodes for it.
func (g *group) train(ctx context.Context) uint32 {
	r := g.propose(ctx, func() *logv1.Command {
		return &logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Gid: 100, Name: "alice"},
			Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{{Name: "train", Kind: apiv1.JobKind_JOB_KIND_RUN,
				Args: []string{"train"}, WorkDir: "/home", Requeue: true, AutomaticRecovery: true, Recovery: &apiv1.RecoveryPolicy{Spares: 1},
				Resources: &apiv1.ResourceRequest{NodesMin: gangNodes, Exclusive: true}}}}}}
	})
	if r.GetRefusal() != nil || len(r.GetSubmitted()) != 1 || r.Submitted[0].Refusal != nil {
		g.t.Fatalf("the job was refused: %v", r)
	}
	return r.Submitted[0].JobId
}
