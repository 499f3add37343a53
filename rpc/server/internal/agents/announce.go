package agents

import (
	"context"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/rpc/internal/admission"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Bounds of announcements.
const (
	// announceEvery is the pause between calls to silent agents. Agents of nodes that are down are called every announceDownEvery-th time.
	announceEvery     = 5 * time.Second
	announceDownEvery = 6
	// announceTimeout bounds one call, and maxAnnouncements the calls in flight. Each costs a TLS handshake or a timeout.
	announceTimeout  = 2 * time.Second
	maxAnnouncements = 64
	// maxSilentCalls bounds the silent agents that are called in one round. When thousands are silent because the controllers are
	// overloaded, a TLS handshake with each would keep them so.
	maxSilentCalls = 256
)

// AnnounceControllers tells agents where the controllers are, while this one leads. Once it calls all of them, if they may know no
// present address; from then on those that it does not hear from.
func (s *Service) AnnounceControllers(ctx context.Context) {
	if s.announcer == nil {
		return
	}
	view := s.core.Replica.View()
	recorded := view.Member(s.core.Replica.ID())
	callAll := records.OpenRestore(view) != nil || (recorded != nil && recorded.ApiAddress != s.core.Self.GetApiAddress())
	var calls silentCalls
	for round := 0; ; round++ {
		changed := s.core.Replica.LeaderChanged()
		if s.core.Replica.Leader().IsSelf {
			view = s.core.Replica.View()
			agents := s.agentsToCall(view, callAll, round%announceDownEvery == 0)
			if !callAll {
				agents = calls.takeTurn(agents)
			}
			s.announceTo(ctx, view, agents, callAll)
			callAll = false
		}
		if !wake.SleepOrWake(ctx, announceEvery, changed) {
			return
		}
	}
}

// silentCalls lets silent agents take turns.
type silentCalls struct{ next int }

// takeTurn returns at most maxSilentCalls of the addresses, continuing after those of the round before.
func (c *silentCalls) takeTurn(addresses []string) []string {
	if len(addresses) <= maxSilentCalls {
		return addresses
	}
	first := c.next % len(addresses)
	c.next += maxSilentCalls
	return slices.Concat(addresses[first:], addresses[:first])[:maxSilentCalls]
}

// agentsToCall returns the addresses of all agents, or of the silent ones, and those of their lease keepers.
func (s *Service) agentsToCall(view *fsm.View, all, alsoDown bool) []string {
	silent := map[uint32]bool{}
	for _, node := range s.control.Silent() {
		silent[node.Node] = true
	}
	var addresses []string
	for n := range view.Nodes() {
		if pools.IsOff(n) {
			continue // Another machine may have its last address by now.
		}
		isDown := n.State != apiv1.NodeState_NODE_STATE_UP
		if all || silent[n.Number] || (alsoDown && isDown) {
			addresses = append(addresses, announcementAddresses(n)...)
		}
	}
	return addresses
}

// announcementAddresses returns where a node takes announcements: at its agent, or at its lease keeper while the agent is away.
// A node that is down and has no job has no keeper.
func announcementAddresses(n *apiv1.Node) []string {
	addresses := []string{n.Spec.GetAgentAddress()}
	if n.State == apiv1.NodeState_NODE_STATE_UP || len(n.Owners) > 0 {
		addresses = append(addresses, n.Spec.GetKeeperAddress())
	}
	return slices.DeleteFunc(addresses, func(address string) bool { return address == "" })
}

// announceTo calls agents. Unless it is urgent, it goes at the pace of joins: under overload agents are silent because they wait.
func (s *Service) announceTo(ctx context.Context, view *fsm.View, agents []string, isUrgent bool) {
	request := &nodev1.AnnounceControllersRequest{ClusterId: view.ClusterID(), Incarnation: view.Incarnation()}
	for _, member := range s.core.Members(view) {
		if member.ApiAddress != "" {
			request.Controllers = append(request.Controllers, member.ApiAddress)
		}
	}
	var group errgroup.Group
	group.SetLimit(maxAnnouncements)
	round, cancel := context.WithTimeout(ctx, announceEvery)
	defer cancel()
	for _, address := range agents {
		if !isUrgent && !s.admission.Admit(round, admission.Joins) {
			break
		}
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, announceTimeout)
			defer cancel()
			_ = s.announcer.AnnounceControllers(ctx, address, request) // most silent nodes are simply off
			return nil
		})
	}
	_ = group.Wait()
}
