package agents

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/turnstile"
)

// A held Sync carries its grant only at the end of the hold, so a lease must cover two holds. An idle agent gets its grant at once
// instead, and rests until the next renewal is due. Meanwhile the controller wakes it over the open stream if there is news.

const (
	// restPercent is the part of a lease between an idle agent's Syncs. The remainder covers an election and a change of controller.
	restPercent = 40
	// restSlots is the number of moments in that time at which a large cluster's Syncs arrive. A controller that wakes for each Sync
	// finds its caches cold.
	restSlots = 16
)

// restFor returns SyncResponse.rest_ms for a Sync that arrived at a time. Agents that waited for a lease got it at the same moment,
// and are scattered once.
func restFor(lease time.Duration, nodes int, arrived time.Time, wasHurried bool) uint32 {
	rest := lease * restPercent / 100
	if nodes > scatterAbove {
		slot := rest / restSlots
		if wasHurried {
			rest -= rand.N(rest*3/4 + 1)
		}
		rest = arrived.Add(rest).Round(slot).Sub(arrived)
	}
	return uint32(rest.Milliseconds())
}

// restingAgent is an agent between a response with rest_ms and its next Sync.
type restingAgent struct {
	hold *hold
	send func(*nodev1.SyncsResponse) error

	// mu is held while the agent is woken. isOver is set by that, and when the stream is needed again.
	mu     sync.Mutex
	isOver bool
}

// wakeOnNews sends one wake-up when the node has news. The caller calls end before it uses the stream again.
func (h *hold) wakeOnNews(send func(*nodev1.SyncsResponse) error) (end func()) {
	agent := &restingAgent{hold: h, send: send}
	unregister := h.service.hub.OnNode(h.request.Node, func() { h.service.core.Go(agent.wakeInTurn) })
	agent.wakeIfNews() // what happened before the registration
	return func() {
		unregister()
		agent.mu.Lock()
		defer agent.mu.Unlock()
		agent.isOver = true
	}
}

func (a *restingAgent) wakeInTurn() {
	if a.hold.service.core.Replica.View().PoweredNodeCount() > scatterAbove {
		a.hold.service.crowd.Pass(time.After(turnstile.MaxWait))
	}
	a.wakeIfNews()
}

func (a *restingAgent) wakeIfNews() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.isOver {
		return
	}
	hasNews := true // after a panic too: the agent's next Sync then meets it in a handler, whose guard logs it
	_ = wake.Catch(func() { hasNews = a.hold.hasNewsOrQuestions(a.hold.service.core.Replica.View()) })
	if hasNews {
		a.isOver = true
		_ = a.send(&nodev1.SyncsResponse{Wake: true}) // A broken stream wakes the agent too.
	}
}
