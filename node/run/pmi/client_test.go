package pmi

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// patience bounds waits that should be over at once.
const patience = 20 * time.Second

func testLog(t testing.TB) *slog.Logger {
	return slog.New(slog.NewTextHandler(io.Discard, nil))
}

// ends are the two sides of a task's connection, as the supervisor makes them.
func ends(t testing.TB) (server net.Conn, task *os.File) {
	t.Helper()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	mine := os.NewFile(uintptr(fds[0]), "pmi")
	server, err = net.FileConn(mine)
	if err != nil {
		t.Fatal(err)
	}
	_ = mine.Close()
	return server, os.NewFile(uintptr(fds[1]), "pmi task")
}

// node is the process manager of one node of a step.
type node struct {
	server *Server
	// member is nil if the node is alone.
	member   *Member
	ranks    []uint32
	failures chan Failure
	relayed  chan string
	// named counts the member's calls of Name.
	named   atomic.Int32
	stopped sync.Once
}

func (n *node) failed(t testing.TB) Failure {
	t.Helper()
	select {
	case f := <-n.failures:
		return f
	case <-time.After(patience):
		t.Fatal("the step did not end")
		return Failure{}
	}
}

func (n *node) alive(t testing.TB) {
	t.Helper()
	select {
	case f := <-n.failures:
		t.Fatalf("the step ended: %+v", f)
	default:
	}
}

var testKey = []byte("a key of a step for tests only")

// testTimes are short enough for tests.
var testTimes = Times{
	Handshake: 5 * time.Second, Retry: time.Millisecond, RetryMax: 20 * time.Millisecond, Lost: 300 * time.Millisecond, Absent: 700 * time.Millisecond,
	Refused: 100 * time.Millisecond,
}

// shape says how the nodes of a step are connected. Width 0 is a star.
type shape struct {
	width    uint32
	times    Times
	onDemand bool
}

// inEachShape runs a test of a few nodes in a star, and in a chain, where all but the ends are relays.
func inEachShape(t *testing.T, test func(*testing.T, shape)) {
	times := DefaultTimes
	times.Refused = testTimes.Refused
	t.Run("star", func(t *testing.T) { test(t, shape{times: times}) })
	t.Run("chain", func(t *testing.T) { test(t, shape{width: 1, times: times}) })
}

// step starts a star.
func step(t testing.TB, times Times, perNode ...int) []*node {
	t.Helper()
	return shape{times: times}.start(t, perNode...)
}

// start starts the process managers of several nodes with the given number of tasks each; the ranks are in blocks.
func (s shape) start(t testing.TB, perNode ...int) []*node {
	t.Helper()
	nodes := s.prepare(t, perNode...)
	for _, n := range nodes {
		if n.member != nil {
			n.member.Start()
		}
	}
	return nodes
}

// prepare is start with nodes that know nothing of each other until their members are started.
func (s shape) prepare(t testing.TB, perNode ...int) []*node {
	t.Helper()
	var nodeOf []uint32
	nodes := make([]*node, len(perNode))
	for i, tasks := range perNode {
		nodes[i] = &node{failures: make(chan Failure, 16), relayed: make(chan string, 16)}
		for range tasks {
			nodes[i].ranks = append(nodes[i].ranks, uint32(len(nodeOf)))
			nodeOf = append(nodeOf, uint32(i))
		}
	}
	mapping := Mapping(nodeOf)
	for i, n := range nodes {
		if len(nodes) > 1 {
			n.member = s.newMember(t, nodes, i)
		}
		n.server = NewServer(Config{
			JobID: "17.0", Size: len(nodeOf), Ranks: n.ranks, Mapping: mapping, Exchange: NewShared(n.member, false, func() {}),
			End: func(f Failure) { n.failures <- f }, Log: testLog(t),
		})
	}
	t.Cleanup(func() {
		for _, n := range nodes {
			n.kill()
		}
	})
	return nodes
}

// newMember makes the member of a node whose parent has one.
func (s shape) newMember(t testing.TB, nodes []*node, i int) *Member {
	t.Helper()
	n := nodes[i]
	c := MemberConfig{
		Key: testKey, Tree: NewTree(uint32(len(nodes)), s.width), Node: i, OnDemand: s.onDemand, Times: s.times, Log: testLog(t),
		End: func(f Failure) { n.failures <- f },
		Name: func(i int) string {
			n.named.Add(1)
			return fmt.Sprintf("n%d", i+1)
		},
		Relayed: func(from int, data []byte) {
			select {
			case n.relayed <- fmt.Sprintf("from %d: %.20s", from, data):
			default:
			}
		},
	}
	if i > 0 {
		c.Parent = nodes[c.Tree.Parent(i)].member.c.Listener.Addr().String()
	}
	var err error
	if len(c.Tree.Children(i)) > 0 {
		if c.Listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			t.Fatal(err)
		}
	}
	member, err := NewMember(c)
	if err != nil {
		t.Fatal(err)
	}
	return member
}

// stop ends a node as a supervisor does at the end of its tasks.
func (n *node) stop() {
	n.stopped.Do(func() {
		if n.member != nil {
			n.member.Close()
		}
		n.server.Close()
	})
}

// kill ends a node without a word to the others.
func (n *node) kill() {
	if m := n.member; m != nil {
		m.mu.Lock()
		m.cancel()
		m.parent.link.reset()
		for _, child := range m.children.all {
			child.link.reset()
		}
		m.mu.Unlock()
	}
	n.stop()
}

// task is a task that speaks PMI as it is written, with nothing in common with the server.
type task struct {
	t    testing.TB
	rank uint32
	file *os.File
	r    *bufio.Reader
}

func (n *node) task(t testing.TB, rank uint32) *task {
	t.Helper()
	server, file := ends(t)
	n.server.Serve(rank, server)
	t.Cleanup(func() { _ = file.Close() })
	return &task{t: t, rank: rank, file: file, r: bufio.NewReader(file)}
}

// tasks connects all tasks of the step, by rank.
func tasks(t testing.TB, nodes []*node) []*task {
	t.Helper()
	var all []*task
	for _, n := range nodes {
		for _, rank := range n.ranks {
			all = append(all, n.task(t, rank))
		}
	}
	return all
}

func (c *task) send(text string) {
	if _, err := c.file.WriteString(text); err != nil {
		c.t.Errorf("rank %d cannot send %.60q: %v", c.rank, text, err)
	}
}

func (c *task) line() string {
	line, err := c.r.ReadString('\n')
	if err != nil {
		return "(" + err.Error() + ")"
	}
	return strings.TrimSuffix(line, "\n")
}

// ask sends a line of PMI-1 and returns the answer.
func (c *task) ask(line string) string {
	c.send(line + "\n")
	return c.line()
}

func (c *task) tell(text string) { c.send(fmt.Sprintf("%6d%s", len(text), text)) }

func (c *task) message() string {
	head := make([]byte, 6)
	if _, err := io.ReadFull(c.r, head); err != nil {
		return "(" + err.Error() + ")"
	}
	var n int
	if _, err := fmt.Sscan(string(head), &n); err != nil {
		return "(" + err.Error() + ")"
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(c.r, body); err != nil {
		return "(" + err.Error() + ")"
	}
	return string(body)
}

// ask2 sends a message of PMI-2 and returns the answer.
func (c *task) ask2(text string) string {
	c.tell(text)
	return c.message()
}

func (c *task) expect(got, want string) {
	c.t.Helper()
	if got != want {
		c.t.Errorf("rank %d got %q, want %q", c.rank, got, want)
	}
}

// each runs f for all tasks at the same time.
func each(all []*task, f func(c *task)) {
	var group sync.WaitGroup
	for _, c := range all {
		group.Go(func() { f(c) })
	}
	group.Wait()
}

// within fails the test if f takes too long.
func within(t testing.TB, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(patience):
		t.Fatal("it does not end")
	}
}
