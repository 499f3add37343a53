package node

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"

	"github.com/muster-hpc/muster/node/internal/wake"
)

// Bounds of the way through peers; rows of docs/limits.md.
const (
	// detourSlack is the silence after which a Sync through a peer is given up, beyond the hold: it shakes hands twice.
	detourSlack = 2 * time.Second
	// detourMin and detourMax bound the back-off between tries to find a way.
	detourMin = time.Second
	detourMax = 10 * time.Second
	// directEvery is how often the direct way is tried while there is a detour.
	directEvery = 5 * time.Second
)

// Detour calls the control plane through other nodes.
type Detour interface {
	Controllers
	// Turn gives up the connections that there are, so that the next call finds another way.
	Turn()
}

// detour is the way of a talk through peers. Only syncLoop uses it, but on, which is guarded by Agent.mu.
type detour struct {
	// on: Syncs go through a peer.
	on bool
	// trying: one was sent to find out whether that works; next is when another may be, and wait the pause after it.
	trying bool
	next   time.Duration
	wait   time.Duration
}

// mayHelp reports whether a call that failed could succeed through a peer: the controller did not answer, and nobody said that it is not there.
func (a *Agent) mayHelp(err error) bool {
	a.mu.Lock()
	peers := len(a.alone.record.GetBook().GetPeers())
	a.mu.Unlock()
	return err != nil && a.cfg.Detour != nil && peers > 0 && a.cfg.Refusal(err) == nil && !errors.Is(err, syscall.ECONNREFUSED)
}

// detouring reports whether controllers are called through other nodes now.
func (a *Agent) detouring() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.detour.on
}

// way returns how controllers are called now.
func (a *Agent) way() Controllers {
	if a.detouring() {
		return a.cfg.Detour
	}
	return a.cfg.Controllers
}

// failedDirectly looks for a way through a peer beside the next direct try.
func (t *talk) failedDirectly(ctx context.Context, x *exchange, err error) {
	a := t.a
	d := &a.detour
	if x.relayed {
		a.setDetour(false, x.address)
		a.cfg.Detour.Turn()
	}
	if d.trying || a.boot() < d.next || !a.mayHelp(err) {
		return
	}
	d.trying = true
	t.post(ctx, &exchange{warm: true, relayed: true})
}

// cameAround takes in how a Sync ended that was sent to find a way; true if the way has changed, so that the next one is to go there.
func (t *talk) cameAround(x *exchange, err error) bool {
	a := t.a
	d := &a.detour
	switch {
	case !x.warm:
		return false
	case x.relayed:
		d.trying = false
		if err != nil {
			d.wait = min(max(2*d.wait, detourMin), detourMax)
			d.next = a.boot() + wake.Jitter(d.wait)
			a.cfg.Detour.Turn()
			a.log.Debug("no way to a controller through other nodes", "controller", x.address, "retry_in", d.wait, "err", err)
			return false
		}
		d.wait, d.next = 0, 0
		return a.setDetour(true, x.address)
	default:
		return err == nil && a.setDetour(false, x.address)
	}
}

// setDetour changes the way; false if it is the same.
func (a *Agent) setDetour(on bool, address string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.detour.on == on {
		return false
	}
	a.detour.on = on
	if on {
		a.log.Warn("no controller is reached directly; the node speaks with them through another node", "controller", address)
	} else {
		a.log.Info("the node leaves the way through another node", "controller", address)
	}
	return true
}

// Ways are the nodes through which controllers may be reached: those of gangs on this node first, because they are there and share its networks.
func (a *Agent) Ways() []*nodev1.Peer {
	a.mu.Lock()
	desired, peers := a.control.desired, slices.Clone(a.alone.record.GetBook().GetPeers())
	a.mu.Unlock()
	gang := map[string]bool{}
	for _, order := range desired {
		if names, err := notation.Expand(order.GetNodeList()); err == nil {
			for _, name := range names {
				gang[name] = true
			}
		}
	}
	rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	slices.SortStableFunc(peers, func(x, y *nodev1.Peer) int {
		switch {
		case gang[x.GetName()] == gang[y.GetName()]:
			return 0
		case gang[x.GetName()]:
			return -1
		}
		return 1
	})
	return peers
}
