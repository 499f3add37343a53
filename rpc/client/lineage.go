package client

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
)

// relocateTimeout bounds the question to the local agent between two rounds over the controllers.
const relocateTimeout = 500 * time.Millisecond

// LineageHolder is a controller's side of rpc.LineageHeader.
type LineageHolder interface {
	// Lineage is sent with every request.
	Lineage() rpc.Lineage
	// ObserveLineage gets what the controller at an address has answered with.
	ObserveLineage(address string, theirs rpc.Lineage)
}

// ExchangeLineage makes every call to a controller carry the holder's lineage, and tells the holder the other side's.
func (c *Client) ExchangeLineage(holder LineageHolder) { c.balance.lineage.holder.Store(&holder) }

// lineageTransport adds rpc.LineageHeader to the calls to controllers.
type lineageTransport struct {
	next http.RoundTripper
	// holder is set in a controller. restored is what the local agent has told a command.
	holder   atomic.Pointer[LineageHolder]
	restored atomic.Uint64
}

func (t *lineageTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	holder, own := t.holder.Load(), rpc.Lineage{Incarnation: t.restored.Load()}
	if holder == nil && own.Incarnation == 0 {
		return t.next.RoundTrip(request)
	}
	if holder != nil {
		own = (*holder).Lineage()
	}
	stamped := *request
	stamped.Header = request.Header.Clone()
	stamped.Header.Set(rpc.LineageHeader, own.String())
	response, err := t.next.RoundTrip(&stamped)
	if err == nil && holder != nil {
		if theirs, present := rpc.ParseLineage(response.Header.Get(rpc.LineageHeader)); present {
			(*holder).ObserveLineage(request.URL.Host, theirs)
		}
	}
	return response, err
}

// relocate asks the local agent where the controllers are, after none has answered. A command such as srun outlives their addresses.
func (b *balancer) relocate(ctx context.Context) {
	if b.credentials.voucher == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, relocateTimeout)
	defer cancel()
	answer, err := b.credentials.voucher.vouch(ctx)
	if err != nil {
		return
	}
	b.lineage.restored.Store(answer.RestoredIncarnation)
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, address := range answer.Controllers {
		if !slices.ContainsFunc(b.targets, func(t *target) bool { return t.address == address }) {
			b.targets = slices.Insert(b.targets, 0, b.newTarget(address))
		}
	}
}

// AnnounceControllers tells the agent at an address (host:port) where its controllers are. The certificate must be a controller's.
func (p *Peers) AnnounceControllers(ctx context.Context, address string, request *nodev1.AnnounceControllersRequest) error {
	// A controller calls an agent once, and must not keep a connection to each.
	transport := p.transport.Clone()
	transport.DisableKeepAlives = true
	defer transport.CloseIdleConnections()
	service := nodev1connect.NewMembershipServiceClient(agentAt(transport, address))
	_, err := service.AnnounceControllers(ctx, request)
	return err
}
