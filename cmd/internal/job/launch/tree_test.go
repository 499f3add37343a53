package launch_test

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	"github.com/muster-hpc/muster/node/serve"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const treeOwner = 1000

// catNode is a node with the agent's real API. Its one task copies its input to its output.
type catNode struct {
	serve.Host
	serve.AgentCaller
	rank   uint32
	spool  *os.File
	server *httptest.Server
	// intercept may answer a request in the agent's place.
	intercept atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]

	mu      sync.Mutex
	taken   uint64
	isOver  bool
	changed chan struct{}
}

func (n *catNode) Step(_, _, _ uint32) (serve.Step, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	stream := serve.Stream{Path: n.spool.Name(), Spool: true}
	return serve.Step{
		Attempt: 1, Owner: &apiv1.JobOwner{Uid: treeOwner}, Started: true, Over: n.isOver,
		Tasks: []serve.Task{{Rank: n.rank, Stdout: stream, Stderr: stream}}, Exits: slurmtest.Ends(n.rank, 1, 0, 0),
	}, true
}

func (n *catNode) Input(_ context.Context, _, _, _ uint32, offset uint64, data []byte, end bool) (uint64, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if offset == n.taken {
		written, _ := n.spool.Write(data)
		n.taken += uint64(written)
	}
	n.isOver = n.isOver || end
	close(n.changed)
	n.changed = make(chan struct{})
	return n.taken, nil
}

func (n *catNode) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changed
}

func (n *catNode) Status() *nodev1.StatusResponse {
	return &nodev1.StatusResponse{Node: fmt.Sprint("n", n.rank)}
}

func (n *catNode) Settings() *apiv1.Settings { return nil }

func (n *catNode) setIntercept(f func(http.ResponseWriter, *http.Request) bool) {
	n.intercept.Store(&f)
}

// catTree is step 6.0 on such nodes, as srun's cluster.
type catTree struct {
	*slurmtest.Cluster
	nodes  []*catNode
	client *http.Client
	token  string
	// called has the addresses that srun itself has called.
	called sync.Map
}

func newCatTree(t *testing.T, size int, uid uint32) *catTree {
	ca, err := pki.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	identity, err := ca.Issue("n", rpc.RoleNode)
	if err != nil {
		t.Fatal(err)
	}
	anonymous := rpc.CheckingTLS(identity.Roots, rpc.RoleNode, "")
	tree := &catTree{Cluster: cluster(t), client: &http.Client{Transport: &http.Transport{TLSClientConfig: anonymous, ForceAttemptHTTP2: true}}}
	tree.StepList[0].NumTasks = uint32(size)
	tree.token, err = rpc.SignToken(&nodev1.UserToken{
		Uid: uid, User: "u", Node: "n", Audience: nodev1.TokenAudience_TOKEN_AUDIENCE_AGENTS,
		Issued: timestamppb.Now(), Expires: timestamppb.New(time.Now().Add(time.Hour)),
	}, identity.Certificate)
	if err != nil {
		t.Fatal(err)
	}
	log, dir := slog.New(slog.DiscardHandler), t.TempDir()
	verifier := rpc.NewVerifier(func() *x509.CertPool { return identity.Roots }, nodev1.TokenAudience_TOKEN_AUDIENCE_AGENTS, nil)
	for rank := range uint32(size) {
		node := &catNode{rank: rank, AgentCaller: client.OpenRelays(anonymous), changed: make(chan struct{})}
		if node.spool, err = os.Create(filepath.Join(dir, fmt.Sprint(rank))); err != nil {
			t.Fatal(err)
		}
		api := serve.Handler(node, &rpc.Guard{Verifier: verifier, Log: log}, log)
		node.server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if intercept := node.intercept.Load(); intercept == nil || !(*intercept)(w, r) {
				api.ServeHTTP(w, r)
			}
		}))
		node.server.TLS, node.server.EnableHTTP2 = identity.ServerTLS(), true
		node.server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
		node.server.StartTLS()
		t.Cleanup(func() {
			node.server.CloseClientConnections()
			node.server.Close()
			node.spool.Close()
		})
		tree.nodes = append(tree.nodes, node)
		tree.Shares[6] = append(tree.Shares[6], &apiv1.NodeShare{Node: fmt.Sprint("n", rank), AgentAddress: node.server.Listener.Addr().String(), Tasks: 1})
	}
	return tree
}

func (c *catTree) Node(address string) nodev1connect.NodeServiceClient {
	c.called.Store(address, true)
	withToken := func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			ctx, info := connect.NewClientContext(ctx)
			info.RequestHeader().Set("Authorization", "Bearer "+c.token)
			return next(ctx, spec)
		}
	}
	return nodev1connect.NewNodeServiceClient(connect.NewClient(connecthttp.NewTransport(c.client, "https://"+address), withToken))
}

func (c *catTree) countCalled() (n int) {
	for range c.called.Range {
		n++
	}
	return n
}

// attach runs the step with a tree of width 3, and checks that every task has printed the expected text, once and in order.
func (c *catTree) attach(t *testing.T, o launch.Options, want string) {
	t.Helper()
	outputs := make([]slurmtest.Buffer, len(c.nodes))
	messages := &slurmtest.Buffer{}
	o.Program, o.Job, o.Attempt, o.StdinRank, o.Launcher, o.Unbuffered = "srun", 6, 1, -1, true, true
	o.Created, o.Shares, o.TreeWidth, o.Stderr = c.StepList[0], c.Shares[6], 3, messages
	o.TaskOutput = func(rank uint32, _ bool) io.Writer { return &outputs[rank] }
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	outcome, err := launch.Attach(ctx, c, o)
	if err != nil || outcome.ExitCode != 0 || len(outcome.Exits) != len(c.nodes) || messages.String() != "" {
		t.Fatalf("exit code %d, %d exits, messages %q: %v", outcome.ExitCode, len(outcome.Exits), messages, err)
	}
	for rank := range outputs {
		if got := outputs[rank].String(); got != want {
			t.Fatalf("task %d has printed %d bytes that differ from the expected %d", rank, len(got), len(want))
		}
	}
}

func numberedLines(count int) string {
	var text strings.Builder
	for i := range count {
		fmt.Fprintln(&text, "line", i)
	}
	return text.String()
}

func TestSrunCallsOnlyTheTopOfASoundTree(t *testing.T) {
	tree, text := newCatTree(t, 39, treeOwner), numberedLines(20_000)
	tree.attach(t, launch.Options{Stdin: strings.NewReader(text)}, text)
	if called := tree.countCalled(); called != 3 {
		t.Errorf("srun has called %d agents", called)
	}
}

// faultyInput breaks something whenever srun reads input, so that faults meet output and input in flight.
type faultyInput struct {
	text  io.Reader
	fault func()
}

func (f faultyInput) Read(buffer []byte) (int, error) {
	f.fault()
	return f.text.Read(buffer[:8<<10])
}

func TestBrokenRelaysLoseAndRepeatNothing(t *testing.T) {
	for seed := range uint64(3) {
		tree, text, random := newCatTree(t, 39, treeOwner), numberedLines(8_000), rand.New(rand.NewPCG(seed, 0))
		tree.attach(t, launch.Options{Stdin: faultyInput{strings.NewReader(text), func() {
			// One of the relays, or the leaf 10, loses its connections, and fails the next calls.
			node := tree.nodes[13*random.IntN(3)+[]int{0, 1, 5, 9, 10}[random.IntN(5)]]
			var failures atomic.Int32
			node.setIntercept(func(w http.ResponseWriter, _ *http.Request) bool {
				if failures.Add(1) > 2 {
					return false
				}
				w.WriteHeader(http.StatusServiceUnavailable)
				return true
			})
			node.server.CloseClientConnections()
		}}}, text)
		if called := tree.countCalled(); called <= 3 {
			t.Errorf("seed %d: srun has called only %d agents, so no fault took effect", seed, called)
		}
	}
}

func TestAgentsThatCannotRelayAreCalledDirectly(t *testing.T) {
	tree := newCatTree(t, 13, treeOwner)
	for _, node := range tree.nodes[:9] {
		node.setIntercept(func(w http.ResponseWriter, r *http.Request) bool {
			isUnknown := r.URL.Path == nodev1connect.NodeServiceFanOutProcedure
			if isUnknown {
				http.NotFound(w, r)
			}
			return isUnknown
		})
	}
	tree.attach(t, launch.Options{Stdin: strings.NewReader("hello\n")}, "hello\n")
}

func TestNodesBelowASilentRelayAreNotGivenUp(t *testing.T) {
	tree := newCatTree(t, 13, treeOwner)
	for _, node := range tree.nodes {
		_, _ = node.Input(t.Context(), 6, 1, 0, 0, []byte("last words\n"), true)
	}
	tree.nodes[0].setIntercept(func(_ http.ResponseWriter, r *http.Request) bool {
		isSilent := r.URL.Path == nodev1connect.NodeServiceFanOutProcedure
		if isSilent {
			<-r.Context().Done()
		}
		return isSilent
	})
	tree.StepList[0].State = apiv1.StepState_STEP_STATE_COMPLETED
	tree.attach(t, launch.Options{}, "last words\n")
}

func TestAnAgentRelaysForNoOtherUser(t *testing.T) {
	tree := newCatTree(t, 2, treeOwner+1)
	tree.nodes[1].setIntercept(func(http.ResponseWriter, *http.Request) bool {
		t.Error("the call was passed on")
		return true
	})
	first, second := tree.Shares[6][0].AgentAddress, tree.Shares[6][1].AgentAddress
	stream, err := tree.Node(first).FanOut(t.Context(), &nodev1.FanOutRequest{
		Call:    &nodev1.FanOutRequest_Read{Read: &nodev1.ReadOutputRequest{JobId: 6}},
		Targets: []*nodev1.FanOutTarget{{Address: first}, {Address: second}}, Width: 2,
	})
	if err == nil {
		defer stream.Close()
		_, err = stream.Receive()
	}
	if connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("the answer is %v", err)
	}
}
