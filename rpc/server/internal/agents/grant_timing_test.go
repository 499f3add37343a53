package agents

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// heldAgent calls hold.wait of a controller directly. In a synctest bubble the length of each hold is exact.
type heldAgent struct {
	service *Service
	session *session
	request *nodev1.SyncRequest
	// third is a third of the lease, the longest hold.
	third time.Duration
}

// withHeldAgent runs a test with a node that is up to date, at a controller that has never seen it.
func withHeldAgent(t *testing.T, test func(*testing.T, *heldAgent)) {
	synctest.Test(t, func(t *testing.T) {
		a := &heldAgent{service: newService(t, nil)}
		view := a.service.core.Replica.View()
		node := view.NodeByName("n1")
		a.third = time.Duration(view.Settings().GetLeaseMs()) * time.Millisecond / 3
		a.request = &nodev1.SyncRequest{
			Node: node.Number, Epoch: node.Epoch, Instance: node.Instance, Holds: view.Revision(), HoldMs: uint32(a.third.Milliseconds()),
		}
		a.session = a.service.sessions.of(a.request)
		test(t, a)
	})
}

// sync sends a Sync that the leader acknowledges after a delay. It returns the grant's sequence and how long the Sync was held.
func (a *heldAgent) sync(t *testing.T, sequence, lastGrant uint64, delay time.Duration) (granted uint64, held time.Duration) {
	t.Helper()
	began := time.Now()
	defer time.AfterFunc(delay, func() { a.session.grant(grantedSync{sequence, began}) }).Stop()
	a.request.Sequence, a.request.LastGrant = sequence, lastGrant
	response, err := (&hold{service: a.service, request: a.request, session: a.session}).wait(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return response.GetGrant().GetSequence(), time.Since(began)
}

const commitDelay = 50 * time.Millisecond

func TestAnAgentThatFailsOverGetsAFreshGrantAsSoonAsThereIsOne(t *testing.T) {
	withHeldAgent(t, func(t *testing.T, a *heldAgent) {
		a.session.grant(grantedSync{3, time.Now()}) // of a probe, while this controller was the standby
		time.Sleep(20 * time.Second)
		if granted, held := a.sync(t, 10, 8, commitDelay); granted != 10 || held != commitDelay {
			t.Errorf("the grant for Sync %d came after %v", granted, held)
		}
	})
}

func TestGrantsInTimeDoNotShortenHolds(t *testing.T) {
	withHeldAgent(t, func(t *testing.T, a *heldAgent) {
		a.sync(t, 1, 0, commitDelay)
		for sequence := uint64(2); sequence < 6; sequence++ {
			if granted, held := a.sync(t, sequence, sequence-1, commitDelay); granted != sequence || held != a.third {
				t.Errorf("Sync %d was held for %v and got grant %d", sequence, held, granted)
			}
		}
	})
}

func TestAGrantIsNotHeldIntoTheLastThirdOfTheLease(t *testing.T) {
	withHeldAgent(t, func(t *testing.T, a *heldAgent) {
		leaseBegan := time.Now()
		a.sync(t, 1, 0, commitDelay)
		time.Sleep(a.third * 3 / 2) // the agent or the network is slow
		if granted, _ := a.sync(t, 2, 1, commitDelay); granted != 2 || time.Since(leaseBegan) != 2*a.third {
			t.Errorf("grant %d came %v into the lease", granted, time.Since(leaseBegan))
		}
	})
}

func TestAnAgentThatMissedAGrantGetsTheNextAtOnce(t *testing.T) {
	withHeldAgent(t, func(t *testing.T, a *heldAgent) {
		a.sync(t, 1, 0, commitDelay)
		a.sync(t, 2, 1, commitDelay) // its response is lost
		if granted, held := a.sync(t, 3, 1, commitDelay); granted != 3 || held != commitDelay {
			t.Errorf("the grant for Sync %d came after %v", granted, held)
		}
	})
}

func TestAPeerBookThatTheAgentWouldIgnoreIsNotSent(t *testing.T) {
	withHeldAgent(t, func(t *testing.T, a *heldAgent) {
		a.request.LastGrant = 1
		h := &hold{service: a.service, request: a.request, session: a.session}
		if book := h.answer(a.service.core.Replica.View()).GetPeerBook(); book != nil {
			t.Errorf("without a grant: %v", book)
		}
		a.session.grant(grantedSync{2, time.Now()})
		if h.answer(a.service.core.Replica.View()).GetPeerBook() == nil {
			t.Error("no book with the grant")
		}
	})
}

func TestManySilentAgentsAreCalledInTurns(t *testing.T) {
	var silent, called []string
	for i := range 3*maxSilentCalls - 1 {
		silent = append(silent, strconv.Itoa(i))
	}
	var calls silentCalls
	for range 3 {
		turn := calls.takeTurn(silent)
		if len(turn) > maxSilentCalls {
			t.Errorf("%d calls in one round", len(turn))
		}
		called = append(called, turn...)
	}
	slices.Sort(called)
	if n := len(slices.Compact(called)); n != len(silent) {
		t.Errorf("%d of %d agents were called", n, len(silent))
	}
}

func TestAnAgentThatBackedOffGetsNoNearlyExpiredGrant(t *testing.T) {
	withHeldAgent(t, func(t *testing.T, a *heldAgent) {
		a.request.Witnesses = &nodev1.WitnessReport{}
		a.session.grant(grantedSync{2, time.Now()})
		time.Sleep(2 * a.third)
		if granted, held := a.sync(t, 3, 1, commitDelay); granted != 3 || held != commitDelay {
			t.Errorf("the grant for Sync %d came after %v", granted, held)
		}
	})
}

func TestTheSyncsOfALargeClusterArriveInSlots(t *testing.T) {
	const lease, period = 10 * time.Second, 4 * time.Second
	slots := map[int64]bool{}
	for offset := time.Duration(0); offset < period; offset += 7 * time.Millisecond {
		arrived := time.Unix(1_800_000_000, 0).Add(offset)
		rest := time.Duration(restFor(lease, 5000, arrived, false)) * time.Millisecond
		if (rest - period).Abs() > period/restSlots/2 {
			t.Fatalf("a Sync at %v rests for %v", offset, rest)
		}
		slots[arrived.Add(rest).UnixMilli()%period.Milliseconds()] = true
	}
	if len(slots) != restSlots {
		t.Errorf("they arrive at %d moments", len(slots))
	}
}
