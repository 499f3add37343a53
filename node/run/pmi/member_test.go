package pmi

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"
)

func initialise(all []*task) {
	for _, c := range all {
		c.ask("cmd=init pmi_version=1 pmi_subversion=1")
	}
}

func TestATaskThatLeavesWhileOthersWaitEndsTheStep(t *testing.T) {
	inEachShape(t, func(t *testing.T, s shape) {
		for _, leaving := range []int{0, 1, 2, 3} {
			for _, first := range []bool{true, false} { // it leaves before the others wait, or after
				t.Run(fmt.Sprintf("rank %d, first: %t", leaving, first), func(t *testing.T) {
					nodes := s.start(t, 2, 1, 1)
					all := tasks(t, nodes)
					initialise(all)
					within(t, func() { each(all, func(c *task) { c.ask("cmd=barrier_in") }) })
					leave := func() {
						if err := all[leaving].file.Close(); err != nil {
							t.Error(err)
						}
					}
					if first {
						leave()
					}
					for i, c := range all {
						if i != leaving {
							c.send("cmd=barrier_in\n")
						}
					}
					if !first {
						leave()
					}
					for i, n := range nodes {
						f := n.failed(t)
						if !strings.Contains(f.Sentence, fmt.Sprintf("task %d ", leaving)) || !strings.Contains(f.Sentence, "wait for it at a barrier") || f.Code != 0 {
							t.Errorf("node %d: %+v", i, f)
						}
					}
				})
			}
		}
	})
}

func TestTasksThatLeaveWhileNobodyWaitsEndNothing(t *testing.T) {
	nodes := step(t, DefaultTimes, 1, 2)
	all := tasks(t, nodes)
	initialise(all)
	within(t, func() { each(all, func(c *task) { c.ask("cmd=barrier_in") }) })
	nodes[0].server.Left(0)
	nodes[1].server.Left(1)
	all[2].expect(all[2].ask("cmd=get_appnum"), "cmd=appnum appnum=0")
	nodes[0].stop()
	all[2].expect(all[2].ask("cmd=finalize"), "cmd=finalize_ack rc=0")
	nodes[1].stop()
	for _, n := range nodes {
		n.alive(t)
	}
}

func TestTheEndOfANodeWhileOthersWaitEndsTheStep(t *testing.T) {
	inEachShape(t, func(t *testing.T, s shape) {
		for ending := range 3 {
			for _, first := range []bool{true, false} {
				t.Run(fmt.Sprintf("node %d, first: %t", ending, first), func(t *testing.T) {
					nodes := s.start(t, 1, 1, 1)
					all := tasks(t, nodes)
					initialise(all)
					within(t, func() { each(all, func(c *task) { c.ask("cmd=barrier_in") }) })
					if first {
						nodes[ending].stop()
					}
					for i, c := range all {
						if i != ending {
							c.send("cmd=barrier_in\n")
						}
					}
					if !first {
						nodes[ending].stop()
					}
					for i, n := range nodes {
						if i == ending {
							continue
						}
						f := n.failed(t)
						if !strings.Contains(f.Sentence, fmt.Sprintf("node n%d ", ending+1)) || !strings.Contains(f.Sentence, "at a barrier") {
							t.Errorf("node %d: %+v", i, f)
						}
					}
				})
			}
		}
	})
}

func TestANodeThatStaysAwayEndsTheStepAfterItsTimeOnly(t *testing.T) {
	t.Run("never came", func(t *testing.T) {
		root := shape{times: testTimes}.prepare(t, 1, 1)[0]
		root.member.Start()
		began := time.Now()
		ended := make(chan error, 1)
		go func() {
			_, err := root.member.Gather(t.Context(), 1, nil)
			ended <- err
		}()
		f := root.failed(t)
		if took := time.Since(began); took < testTimes.Absent || !strings.Contains(f.Sentence, "node n2 did not join") {
			t.Errorf("after %s: %+v", took, f)
		}
		root.stop()
		if err := <-ended; !errors.Is(err, ErrEnded) {
			t.Errorf("the exchange ended with %v", err)
		}
	})
	t.Run("was lost", func(t *testing.T) {
		nodes := step(t, testTimes, 1, 1)
		all := tasks(t, nodes)
		initialise(all)
		within(t, func() { each(all, func(c *task) { c.ask("cmd=barrier_in") }) })
		nodes[1].kill()
		began := time.Now()
		time.Sleep(2 * testTimes.Lost) // nobody waits for it: nothing may happen, however long
		nodes[0].alive(t)
		all[0].send("cmd=barrier_in\n")
		f := nodes[0].failed(t)
		if took := time.Since(began); took < 3*testTimes.Lost || !strings.Contains(f.Sentence, "node n2 is lost") {
			t.Errorf("after %s: %+v", took, f)
		}
	})
	t.Run("the first node is not reached", func(t *testing.T) {
		nodes := shape{times: testTimes}.prepare(t, 1, 1)
		listener, leaf := nodes[0].member.c.Listener, nodes[1]
		go func() {
			for { // somebody else answers there
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				_ = conn.Close()
			}
		}()
		leaf.member.Start()
		began := time.Now()
		leaf.enter(t, 1)
		f := leaf.failed(t)
		if took := time.Since(began); took < testTimes.Absent || !strings.Contains(f.Sentence, "node n2 cannot reach node n1 at 127.0.0.1:") {
			t.Errorf("after %s: %+v", took, f)
		}
		within(t, leaf.stop) // it cannot say good-bye, and gives up
	})
}

// The tasks of a node may be over before the node has a connection to the first one, or while it has none.
func TestANodeThatEndsWithoutAConnectionIsMissedAtOnce(t *testing.T) {
	inEachShape(t, func(t *testing.T, s shape) {
		barrier := func(n *node, rank uint32) {
			c := n.task(t, rank)
			c.ask("cmd=init pmi_version=1 pmi_subversion=1")
			c.send("cmd=barrier_in\n")
		}
		missed := func(t *testing.T, want string, nodes ...*node) {
			t.Helper()
			for _, n := range nodes {
				if f := n.failed(t); !strings.HasPrefix(f.Sentence, want) || !strings.Contains(f.Sentence, " at a barrier") {
					t.Errorf("%+v", f)
				}
			}
		}
		t.Run("it has not connected", func(t *testing.T) {
			nodes := s.prepare(t, 1, 1, 1)
			barrier(nodes[0], 0)
			barrier(nodes[2], 2)
			nodes[1].member.Start()
			nodes[2].member.Start()
			nodes[1].server.Left(1)
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				nodes[1].stop()
			}()
			<-nodes[1].member.closing // it has ended before the first node hears anybody
			nodes[0].member.Start()
			missed(t, "task 1 on node n2 has left", nodes[0])
			if s.width == 0 {
				missed(t, "task 1 on node n2 has left", nodes[2])
			} else if f := nodes[2].failed(t); !strings.Contains(f.Sentence, " on node n2 ha") { // its parent is that node
				t.Errorf("%+v", f)
			}
			within(t, func() { <-ended })
		})
		t.Run("its connection breaks", func(t *testing.T) {
			nodes := s.start(t, 1, 1)
			all := tasks(t, nodes)
			initialise(all)
			within(t, func() { each(all, func(c *task) { c.ask("cmd=barrier_in") }) })
			nodes[1].member.mu.Lock()
			nodes[1].member.parent.link.reset()
			nodes[1].member.mu.Unlock()
			nodes[1].server.Left(1)
			within(t, nodes[1].stop)
			all[0].send("cmd=barrier_in\n")
			missed(t, "task 1 on node n2 has left", nodes[0])
		})
		t.Run("the first node has ended before another connects", func(t *testing.T) {
			nodes := s.prepare(t, 1, 1, 1)
			barrier(nodes[1], 1)
			nodes[0].stop()
			nodes[1].member.Start()
			nodes[2].member.Start()
			missed(t, "the tasks on node n1 have ended", nodes[1])
			within(t, nodes[2].stop)
		})
	})
}

func TestANodeThatConnectsLateLearnsThatTheStepWasAborted(t *testing.T) {
	nodes := shape{width: 1, times: DefaultTimes}.prepare(t, 1, 1, 1)
	nodes[0].member.Start()
	c := nodes[0].task(t, 0)
	c.send("cmd=abort exitcode=7\n")
	if f := nodes[0].failed(t); f.Code != 7 || f.Remote {
		t.Errorf("%+v", f)
	}
	for _, n := range nodes[1:] {
		n.member.Start()
		if f := n.failed(t); f.Code != 7 || !f.Remote {
			t.Errorf("%+v", f)
		}
	}
}

func TestStrangersLearnAndChangeNothing(t *testing.T) {
	nodes := shape{width: 1, times: DefaultTimes}.start(t, 1, 1, 1)
	all := tasks(t, nodes)
	initialise(all)
	address := nodes[1].member.c.Parent
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(patience))
		return conn
	}
	if _, err := greet(dial(), []byte("another key of some length"), 1); err == nil {
		t.Error("another key is accepted")
	}
	for _, index := range []int{0, 2, 3, -1} {
		if _, err := greet(dial(), testKey, index); err == nil {
			t.Errorf("the root has a child of index %d", index)
		}
	}
	var silent []net.Conn
	for range 3 * maxStrangers {
		silent = append(silent, dial())
	}
	for i, conn := range silent {
		if i%2 == 0 {
			_, _ = conn.Write([]byte(strings.Repeat("x", 100)))
		}
		_ = conn.Close()
	}
	// A frame of somebody who saw the handshake but does not know the key, here one with a wrong number, ends a connection only.
	link, err := greet(dial(), testKey, 1)
	if err != nil {
		t.Fatal(err)
	}
	go link.sendAll()
	link.recvKey, link.sendKey = link.sendKey, link.recvKey
	link.send(kindFail, encodeFailure(Failure{Rank: 1, Code: 9, Sentence: "false"}))
	if _, _, err := link.receive(maxStore); err == nil {
		t.Error("a frame with a wrong code is answered")
	}
	link.finish()
	within(t, func() {
		each(all, func(c *task) { c.expect(c.ask("cmd=barrier_in"), "cmd=barrier_out rc=0") })
	})
	for _, n := range nodes {
		n.alive(t)
	}
}

func TestTheFirstNodesTaskMayDieAndThePairsRemain(t *testing.T) {
	nodes := step(t, DefaultTimes, 1, 1)
	all := tasks(t, nodes)
	initialise(all)
	within(t, func() {
		each(all, func(c *task) {
			c.ask(fmt.Sprintf("cmd=put kvsname=kvs_17.0 key=k%d value=v%d", c.rank, c.rank))
			c.ask("cmd=barrier_in")
		})
	})
	_ = all[0].file.Close()
	nodes[0].stop()
	all[1].expect(all[1].ask("cmd=get kvsname=kvs_17.0 key=k0"), "cmd=get_result rc=0 msg=success value=v0")
	nodes[1].alive(t)
}
