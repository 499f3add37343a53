package server

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestSyncsOnAStreamMeanWhatCallsDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		at, calls := c.members[0], c.agentOf("n1")
		a := c.syncer("n1", at)
		a.settle()
		sync := func(request *nodev1.SyncRequest, within time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), within)
			defer cancel()
			answer, err := calls.Sync(ctx, at.address, request)
			a.granted = max(a.granted, answer.GetGrant().GetSequence())
			return err
		}
		large := a.request(1)
		for range 20_000 {
			large.Actual = append(large.Actual, &nodev1.ActualAttempt{JobId: 7, Address: "somewhere"})
		}
		if err := sync(large, time.Minute); err != nil {
			t.Fatalf("more than a frame: %v", err)
		}
		began := time.Now()
		if err := sync(a.request(3000), 50*time.Millisecond); connect.CodeOf(err) != connect.CodeDeadlineExceeded || time.Since(began) > 2*time.Second {
			t.Errorf("given up after %v: %v", time.Since(began), err)
		}
		if err := sync(a.request(1), time.Minute); err != nil {
			t.Fatalf("after that: %v", err)
		}
		if err := sync(c.syncer("n2", at).request(1), time.Minute); errdetail.Of(err).GetReason() != rpc.ReasonNotYourNode {
			t.Errorf("for another node: %v", err)
		}
		if err := sync(a.request(1), time.Minute); err != nil {
			t.Fatalf("after that: %v", err)
		}
		at.Quarantine("its state differs")
		if err := sync(a.request(1), time.Minute); errdetail.Of(err).GetReason() != rpc.ReasonQuarantined {
			t.Errorf("quarantined while the stream is open: %v", err)
		}
	})
}

func TestAnIdleStreamDoesNotKeepAControllerThatLeaves(t *testing.T) {
	c := newCluster(t, 1)
	a := c.syncer("n1", c.members[0])
	stream, err := a.service.Syncs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if err := stream.Send(&nodev1.SyncsRequest{Sync: a.request(1)}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Receive(); err != nil {
		t.Fatal(err)
	}
	c.members[0].server.Drain()
	if _, err := stream.Receive(); connect.CodeOf(err) != connect.CodeUnavailable || errdetail.Of(err) == nil {
		t.Errorf("%v", err)
	}
}

func TestARestingAgentHasItsGrantAtOnceAndIsWokenByItsOwnNewsOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		at, calls := c.members[0], c.agentOf("n1")
		a, other := c.syncer("n1", at), c.syncer("n2", at)
		a.settle()
		other.settle()
		request := a.request(60_000)
		request.MayRest = true
		answer, err := calls.Sync(t.Context(), at.address, request)
		if err != nil || answer.GetGrant().GetSequence() != request.Sequence || answer.GetRestMs() != answer.GetGrant().GetLeaseMs()*40/100 {
			t.Fatalf("%v, %v", answer, err)
		}
		isWokenWithin := func(d time.Duration) bool {
			select {
			case <-calls.Wakeups():
				return true
			case <-time.After(d):
				return false
			}
		}
		alice := c.user(1000, "alice")
		c.place(submitOne(t, alice, "a"), other.node)
		if isWokenWithin(200 * time.Millisecond) {
			t.Error("it was woken for another node's job")
		}
		c.place(submitOne(t, alice, "b"), a.node)
		if !isWokenWithin(time.Minute) {
			t.Fatal("it was not woken for its job")
		}
		request = a.request(60_000)
		request.MayRest = true
		if answer, err := calls.Sync(t.Context(), at.address, request); err != nil || len(answer.Desired) != 1 || answer.RestMs != 0 {
			t.Errorf("after the wake-up: %v, %v", answer, err)
		}
	})
}

func TestARestingAgentIsWokenWhenItsControllerLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		at, calls := c.members[0], c.agentOf("n1")
		a := c.syncer("n1", at)
		a.settle()
		request := a.request(60_000)
		request.MayRest = true
		if answer, err := calls.Sync(t.Context(), at.address, request); err != nil || answer.GetRestMs() == 0 {
			t.Fatalf("%v, %v", answer, err)
		}
		at.server.Drain()
		select {
		case <-calls.Wakeups():
		case <-time.After(time.Minute):
			t.Error("it was not woken")
		}
	})
}
