package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/internal/memnet"
)

func TestMain(m *testing.M) {
	replica.CheckFilesMain()
	os.Exit(m.Run())
}

// idleControl is a scheduler that decides nothing.
type idleControl struct{ member *replica.Replica }

func (c idleControl) ReportLiveness(ctx context.Context, _ []*peerv1.Beat) (*peerv1.ReportLivenessResponse, error) {
	result, err := c.member.Propose(ctx, &logv1.Command{Principal: memberPrincipal, Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}})
	if err != nil {
		return nil, err
	}
	return &peerv1.ReportLivenessResponse{Index: result.Revision.GetIndex()}, nil
}

func (c idleControl) JoinNode(context.Context, *peerv1.JoinNodeRequest) (*nodev1.JoinResponse, error) {
	return nil, errors.New("not in this test")
}

func (c idleControl) Silent() []*apiv1.SilentNode { return nil }

func (c idleControl) AskPlan(context.Context, *peerv1.AskPlanRequest) (*peerv1.AskPlanResponse, error) {
	return nil, errors.New("nobody plans")
}
func (c idleControl) Status() *apiv1.SchedulerStatus { return nil }

// raftNode is a controller with real Raft.
type raftNode struct {
	name, address string
	member        *replica.Replica
	server        *Server
	peers         *client.Client
	stop          func()
}

type raftCluster struct {
	*cluster
	// raft is nil if the members have real sockets and disks.
	raft  *replica.InMemoryNetwork
	nodes []*raftNode
}

func (c *raftCluster) openMember(n *raftNode, identity *pki.Identity) (*replica.Replica, error) {
	config := replica.Config{Name: n.name, Profile: replica.Development()}
	if c.raft != nil {
		config.LevelOf = fsm.LevelOf
		return replica.OpenInMemory(config, fsm.New(), replica.NewInMemoryDisk(c.memory.NewAddress()), c.raft)
	}
	config.Dir, config.RaftListen = filepath.Join(c.t.TempDir(), n.name), subprocess.MustFreeAddress(c.t).String()
	tlsDir := c.t.TempDir()
	if err := identity.Save(tlsDir); err != nil {
		return nil, err
	}
	live, err := pki.Open(tlsDir, n.name, rpc.RoleController)
	if err != nil {
		return nil, err
	}
	config.TLS, config.BallastBytes = live.RaftTLS(), -1
	return replica.Open(config, fsm.New())
}

// start opens a controller and serves it; stop ends it without any farewell.
func (c *raftCluster) start(n *raftNode, seeds ...string) {
	c.t.Helper()
	identity, err := c.ca.Issue(n.name, rpc.RoleController)
	if err != nil {
		c.t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	n.member, err = c.openMember(n, identity)
	if err != nil {
		c.t.Fatal(err)
	}
	listener, address := c.listen()
	n.address = address
	n.peers = c.open(client.Direct{Controllers: seeds, TLS: identity.ClientTLS(rpc.RoleController, "")})
	n.server = New(Config{Replica: n.member, Control: idleControl{n.member}, Peers: NewPeers(n.peers, n.member, seeds),
		Self:     &apiv1.Member{Name: n.name, RaftAddress: n.member.Address(), ApiAddress: n.address, SupportedLevel: fsm.MaxLevel, Version: "test"},
		Verifier: rpc.NewVerifier(func() *x509.CertPool { return identity.Roots }, nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS, nil), Log: log})
	web := NewHTTPServer(n.server.Handler(), log)
	web.TLSConfig = identity.ServerTLS()
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	group.Go(func() {
		if err := web.ServeTLS(listener, "", ""); !errors.Is(err, http.ErrServerClosed) {
			c.t.Error(err)
		}
	})
	group.Go(func() { _ = n.server.Run(ctx) })
	group.Go(func() { // the barrier that leadership needs
		_ = n.member.Lead(ctx, func(ctx context.Context, _ uint64) error { <-ctx.Done(); return nil })
	})
	var once sync.Once
	n.stop = func() {
		once.Do(func() {
			web.Close()
			if err := n.member.Close(); err != nil {
				c.t.Error(err)
			}
			cancel()
			group.Wait()
			n.peers.Close()
		})
	}
	c.t.Cleanup(n.stop)
}

func newRaftCluster(t *testing.T) *raftCluster {
	t.Helper()
	return (&raftCluster{cluster: &cluster{t: t}}).bootstrap()
}

// newVirtualRaftCluster is newRaftCluster for a test in virtual time.
func newVirtualRaftCluster(t *testing.T) *raftCluster {
	t.Helper()
	network := replica.NewInMemoryNetwork()
	network.SetLatency(time.Millisecond, 2*time.Millisecond, 1) // Otherwise no time would pass while clients keep calling.
	return (&raftCluster{cluster: &cluster{t: t, memory: new(memnet.Network)}, raft: network}).bootstrap()
}

// bootstrap starts the first of three controllers; the others join as learners and are promoted.
func (c *raftCluster) bootstrap() *raftCluster {
	t := c.t
	t.Helper()
	ca, err := pki.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	c.ca = ca
	for i := range 3 {
		n := &raftNode{name: fmt.Sprintf("c%d", i+1)}
		c.nodes = append(c.nodes, n)
		if i == 0 {
			c.start(n)
			if err := n.member.Bootstrap(&logv1.Bootstrap{ClusterId: "cluster-1", Incarnation: 1, Configuration: configuration()}); err != nil {
				t.Fatal(err)
			}
			continue
		}
		c.start(n, c.nodes[0].address)
		if err := n.server.JoinCluster(t.Context(), n.peers); err != nil {
			t.Fatal(err)
		}
		c.promote(n)
	}
	return c
}

func (c *raftCluster) promote(n *raftNode) {
	c.t.Helper()
	waketest.Eventually(c.t, n.name+" is promoted", func() bool { return c.leader().member.Promote(c.t.Context(), n.member.ID()) == nil })
}

func (c *raftCluster) leader() *raftNode {
	c.t.Helper()
	var at int
	waketest.Eventually(c.t, "a controller leads", func() bool {
		at = slices.IndexFunc(c.nodes, func(n *raftNode) bool { return n.member.Leader().IsSelf })
		return at >= 0
	})
	return c.nodes[at]
}

func (c *raftCluster) user(at ...*raftNode) *client.Client {
	c.t.Helper()
	roots, err := rpc.Roots(c.ca.PEM())
	if err != nil {
		c.t.Fatal(err)
	}
	direct := client.Direct{TLS: rpc.CheckingTLS(roots, rpc.RoleController, ""), Token: c.token(1000, "alice"), Timeout: 20 * time.Second}
	for _, n := range at {
		direct.Controllers = append(direct.Controllers, n.address)
	}
	return c.open(direct)
}

func TestEverythingAcknowledgedExistsOnceAfterTheLeaderDies(t *testing.T) {
	c := newRaftCluster(t)
	leader := c.leader()
	var followers []*raftNode
	for _, n := range c.nodes {
		if n != leader {
			followers = append(followers, n)
		}
	}
	var mu sync.Mutex
	acknowledged := map[string]uint32{}
	var afterwards atomic.Int32
	var killed atomic.Bool
	stop := make(chan struct{})
	var group sync.WaitGroup
	for w := range 8 {
		// Some know the leader first, some only followers.
		user := c.user(append([]*raftNode{followers[w%2]}, c.nodes...)...)
		group.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				name := fmt.Sprintf("w%d.%d", w, i)
				late := killed.Load()
				id := submitOne(t, user, name)
				mu.Lock()
				acknowledged[name] = id
				mu.Unlock()
				if late {
					afterwards.Add(1)
				}
			}
		})
	}
	waketest.Eventually(t, "40 jobs", func() bool { mu.Lock(); defer mu.Unlock(); return len(acknowledged) > 40 })
	began := time.Now()
	leader.stop()
	killed.Store(true)
	waketest.Eventually(t, "the next acknowledgement", func() bool { return afterwards.Load() > 0 })
	gap := time.Since(began)
	waketest.Eventually(t, "more jobs", func() bool { return afterwards.Load() > 40 })
	close(stop)
	group.Wait()
	t.Logf("%d jobs; to the next acknowledgement of a new request: %s", len(acknowledged), gap.Round(time.Millisecond))
	c.nodes = followers
	view, err := c.leader().server.core.View(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	count := map[string]int{}
	for job := range view.Jobs(0) {
		count[job.Spec.Name]++
		if id, ok := acknowledged[job.Spec.Name]; ok && id != job.Id {
			t.Errorf("%s was acknowledged as job %d and exists as %d", job.Spec.Name, id, job.Id)
		}
	}
	for name, n := range count {
		if n != 1 {
			t.Errorf("%s exists %d times", name, n)
		}
	}
	for name := range acknowledged {
		if count[name] == 0 {
			t.Errorf("%s was acknowledged and does not exist", name)
		}
	}
}

func TestGracefulTransferFailsNoCallAndIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualRaftCluster(t)
		leader := c.leader()
		user := c.user(c.nodes...)
		submitOne(t, user, "first")
		stop := make(chan struct{})
		var worst atomic.Int64
		var group sync.WaitGroup
		for w := range 4 {
			group.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-stop:
						return
					default:
					}
					began := time.Now()
					submitOne(t, user, fmt.Sprintf("w%d.%d", w, i))
					for took := int64(time.Since(began)); ; {
						old := worst.Load()
						if took <= old || worst.CompareAndSwap(old, took) {
							break
						}
					}
				}
			})
		}
		if err := leader.server.TransferLeadership(t.Context()); err != nil {
			t.Error(err)
		}
		next := c.leader()
		revision := next.member.View().Revision().GetIndex()
		if _, err := next.member.WaitIndex(t.Context(), revision+10); err != nil {
			t.Error(err)
		}
		close(stop)
		group.Wait()
		if next == leader {
			t.Error("leadership did not move")
		}
		t.Logf("the slowest call took %s", time.Duration(worst.Load()).Round(time.Millisecond))
		if time.Duration(worst.Load()) > 5*time.Second {
			t.Errorf("the slowest call took %s", time.Duration(worst.Load()))
		}
	})
}

func TestMembersAnnounceThemselves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualRaftCluster(t)
		user := c.user(c.nodes[2])
		deadline := time.Now().Add(10 * time.Second)
		for {
			answer, err := user.Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
			if err != nil {
				t.Fatal(err)
			}
			complete := 0
			for _, m := range answer.Members {
				if m.Name != "" && m.ApiAddress != "" && m.Version == "test" && m.Voter && m.AppliedIndex > 0 {
					complete++
				}
			}
			if complete == 3 {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("members: %v", answer.Members)
			}
			time.Sleep(20 * time.Millisecond)
		}
	})
}

func (idleControl) CheckFit(*fsm.View, *apiv1.JobSpec, *apiv1.Principal) *apiv1.ErrorDetail {
	return nil
}
