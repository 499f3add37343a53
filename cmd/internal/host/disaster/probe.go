package disaster

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// probeTimeout is how long a controller or agent may take to answer. All of one kind are asked at once.
	probeTimeout = 3 * time.Second
	// maxProbedNodes bounds the agents that are asked which controller they use.
	maxProbedNodes = 16
)

// Answer is what a controller of the cluster has said.
type Answer struct {
	Address string
	// Status is nil if the controller refused the question; Refusal then says why.
	Status  *peerv1.StatusResponse
	Refusal string
}

// Name is the controller's name and address.
func (a Answer) Name() string {
	if a.Status == nil {
		return "the controller at " + a.Address
	}
	return "controller " + a.Status.GetMember().GetName() + " at " + a.Address
}

// HasQuorum reports whether the controller knows a leader.
func (a Answer) HasQuorum() bool { return a.Status.GetLeaderId() != "" }

// Prober asks controllers and agents with a controller's certificate.
type Prober struct{ api *client.Client }

// NewProber makes no connection. The caller closes it.
func NewProber(identity *pki.Identity) Prober {
	return Prober{client.OpenDirect(client.Direct{TLS: identity.ClientTLS(rpc.RoleController, ""), NodeTLS: identity.ClientTLS(rpc.RoleNode, "")})}
}

// Close closes the connections.
func (p Prober) Close() { p.api.Close() }

// Ask returns the answer of the controller at an address; false if there is none.
func (p Prober) Ask(ctx context.Context, address string) (Answer, bool) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	status, err := peerv1connect.NewPeerServiceClient(p.api.Peer(address)).Status(ctx, &peerv1.StatusRequest{})
	if err != nil {
		return Answer{Address: address, Refusal: errdetail.Sentence(err)}, errdetail.Of(err) != nil
	}
	return Answer{Address: address, Status: status}, true
}

// FindControllers returns the controllers that serve with a state of the cluster: those that the state names, those at more
// addresses, and those that the nodes use, which may have joined or moved since.
func (p Prober) FindControllers(ctx context.Context, state *fsm.View, more ...string) []Answer {
	addresses := slices.Concat(more, p.askNodes(ctx, state))
	for member := range state.Members() {
		addresses = append(addresses, member.ApiAddress)
	}
	slices.Sort(addresses)
	answers := askAll(slices.Compact(addresses), func(address string) (Answer, bool) {
		answer, answered := p.Ask(ctx, address)
		if !answered || answer.Status == nil {
			return answer, answered
		}
		status := answer.Status
		return answer, status.ClusterId == state.ClusterID() && status.Term > 0 && status.GetMember().GetQuarantine() == ""
	})
	identify := func(a Answer) string { return cmp.Or(a.Status.GetMember().GetId(), a.Address) }
	slices.SortStableFunc(answers, func(a, b Answer) int { return cmp.Compare(identify(a), identify(b)) })
	return slices.CompactFunc(answers, func(a, b Answer) bool { return identify(a) == identify(b) })
}

// sampleAgents returns the addresses of some nodes that are up.
func sampleAgents(state *fsm.View) (agents []string) {
	for n := range state.Nodes() {
		if n.State == apiv1.NodeState_NODE_STATE_UP && len(agents) < maxProbedNodes {
			agents = append(agents, n.Spec.GetAgentAddress())
		}
	}
	return agents
}

// askNodes returns the addresses of the controllers that some nodes with a lease use.
func (p Prober) askNodes(ctx context.Context, state *fsm.View) []string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return askAll(sampleAgents(state), func(address string) (string, bool) {
		status, err := p.api.Node(address).Status(ctx, &nodev1.StatusRequest{})
		return status.GetController(), err == nil && status.LeaseLeftMs > 0
	})
}

// askAll asks at every address at once, and returns the answers that count in the order of the addresses.
func askAll[T any](addresses []string, ask func(address string) (T, bool)) []T {
	answers, counts := make([]T, len(addresses)), make([]bool, len(addresses))
	var group sync.WaitGroup
	for i, address := range addresses {
		if address != "" {
			group.Go(func() { answers[i], counts[i] = ask(address) })
		}
	}
	group.Wait()
	var counted []T
	for i, answer := range answers {
		if counts[i] {
			counted = append(counted, answer)
		}
	}
	return counted
}
