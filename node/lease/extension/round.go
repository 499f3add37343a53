package extension

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// greetingShare divides the lease. That part of it lies between the calls that open the connections to two witnesses.
const greetingShare = 20

// hedgeDelay returns how long a round asks only a quorum. It then asks the other witnesses too, and after as long again their other
// addresses. The further off the deadline is, the more patience it has with witnesses that are merely busy.
func hedgeDelay(lease witness.Lease, now time.Duration) time.Duration {
	return max(min((lease.Deadline-now)/12, lease.Length/3), lease.Length/20, time.Millisecond)
}

// runRound asks until the witnesses have extended the deadline, the lease is renewed, or the round's time is over.
func (e *Extender) runRound(ctx context.Context, list *nodev1.WitnessList) {
	lease, _ := e.cfg.Lease()
	round := witness.NewRound(list, lease, e.cfg.Now())
	round.Request.OnlyInOutage = e.onlyInOutage
	hedge := hedgeDelay(lease, e.cfg.Now())
	// From here on Report confirms no other list. One that it has confirmed already must not be undercut by this round.
	if _, err := e.cfg.Register.Extend(e.cfg.Node, round.Request); err != nil {
		if !errors.Is(err, errNotJoined) { // Otherwise the steps are from before the boot, and none is left to kill.
			e.cfg.Log.Error("cannot ask the witnesses; self-fencing steps are killed at the deadline unless a controller answers", "err", err)
		}
		wake.Sleep(ctx, round.Timeout)
		return
	}
	if e.currentList() != list {
		return
	}
	asking, stopAsking := context.WithTimeout(ctx, round.Timeout)
	defer stopAsking()
	responses := make(chan *nodev1.ExtendResponse)
	for i, w := range list.GetWitnesses() {
		for j, address := range e.addressesOf(w) {
			delay := 2 * hedge
			if j == 0 && i < int(list.GetQuorum()) {
				delay = 0
			} else if j == 0 {
				delay = hedge
			}
			e.calls.Go(func() {
				retry := wake.NewBackoff(hedge, lease.Length/2+hedge)
				// A call outlives the round: cancelling it would close its connection.
				for wake.Sleep(asking, delay) {
					if response, ok := e.call(ctx, round.Timeout, w, address, round.Request); ok {
						deliver(asking, responses, response)
						return
					}
					delay = wake.Jitter(retry.NextBackOff())
				}
			})
		}
	}
	e.awaitQuorum(asking, round, responses, func() bool {
		now, _ := e.cfg.Lease()
		return now.End > lease.End
	})
}

func deliver(ctx context.Context, responses chan<- *nodev1.ExtendResponse, response *nodev1.ExtendResponse) {
	select {
	case responses <- response:
	case <-ctx.Done():
	}
}

func (e *Extender) awaitQuorum(ctx context.Context, round *witness.Round, responses <-chan *nodev1.ExtendResponse, wasRenewed func() bool) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.changed:
			if wasRenewed() {
				return
			}
		case response := <-responses:
			if deadline, extended := round.Count(response); extended {
				e.cfg.Extend(deadline)
				return
			}
		}
	}
}

// keepOpen calls each witness until it answers. The calls are spread out, because all nodes of a job make them when it starts. After
// stop, a witness that has failed is not called again.
func (e *Extender) keepOpen(ctx context.Context, list *nodev1.WitnessList, lease witness.Lease) (stop func()) {
	retrying, stop := context.WithCancel(ctx)
	for i, w := range list.GetWitnesses() {
		e.calls.Go(func() {
			if !wake.Sleep(ctx, wake.Jitter(time.Duration(i)*lease.Length/greetingShare)) {
				return
			}
			retry := wake.NewBackoff(max(lease.Length, time.Second), longestGreetingPause)
			for e.currentList() == list && !e.greet(ctx, list, w) {
				pause := min(retry.NextBackOff(), longestGreetingPause) // A lease may be longer.
				if pause >= longestGreetingPause/2 && pause < longestGreetingPause {
					e.cfg.Log.Info("a witness does not answer", "witness", w.GetName(), "addresses", w.GetAddresses())
				}
				if !wake.Sleep(retrying, wake.Jitter(pause)) {
					return
				}
			}
		})
	}
	return stop
}

// greet asks a witness for an extension of no length, at the first of its addresses that answers.
func (e *Extender) greet(ctx context.Context, list *nodev1.WitnessList, w *nodev1.WitnessAddress) (answered bool) {
	lease, _ := e.cfg.Lease()
	round := witness.NewRound(list, lease, e.cfg.Now())
	round.Request.DurationMs = 0
	return slices.ContainsFunc(e.addressesOf(w), func(address string) bool {
		_, ok := e.call(ctx, round.Timeout, w, address, round.Request)
		return ok
	})
}

// call returns false unless the witness itself answered.
func (e *Extender) call(ctx context.Context, timeout time.Duration, w *nodev1.WitnessAddress, address string,
	request *nodev1.ExtendRequest) (*nodev1.ExtendResponse, bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := e.cfg.Caller.Extend(ctx, address, request)
	if err != nil || response.GetWitness() != w.GetName() {
		return nil, false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.answeredAt[w.GetName()] = address
	return response, true
}

// addressesOf returns a witness's addresses, beginning with the one that has a connection.
func (e *Extender) addressesOf(w *nodev1.WitnessAddress) []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	addresses := append([]string(nil), w.GetAddresses()...)
	for i, address := range addresses {
		if address == e.answeredAt[w.GetName()] {
			addresses[0], addresses[i] = address, addresses[0]
		}
	}
	return addresses
}
