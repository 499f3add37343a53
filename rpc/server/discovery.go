package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
)

// Controllers are known by their ids, not their addresses. Each one greets the others at the addresses in the state and in --join,
// and both sides learn where the other is now. The same call tells a replaced controller of a restore (lineage.go). The leader
// tells the agents that it does not hear from.

// Bounds of discovery.
const (
	// greetEvery is the pause between greetings while there is a leader, and greetUrgently while there is none.
	// A replaced controller must learn of it soon, and controllers that moved must meet before they can elect.
	greetEvery    = 2 * time.Second
	greetUrgently = 500 * time.Millisecond
	// unreachableAfter is the silence after which a leader tries the address that a member names instead of the configured one.
	unreachableAfter = 2 * time.Second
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

// Announcer calls agents. *client.Peers is one.
type Announcer interface {
	AnnounceControllers(ctx context.Context, address string, request *nodev1.AnnounceControllersRequest) error
}

// movableReplica is the part of *replica.Replica that follows members to new addresses.
type movableReplica interface {
	SetPeerAddress(id, address string)
	Readdress(ctx context.Context, id, address string) error
	LastEntry() replica.LogPosition
}

// ownMember describes this controller as it runs now.
func (s *Server) ownMember() *apiv1.Member {
	return &apiv1.Member{Id: s.replica.ID(), Name: s.self.GetName(), RaftAddress: s.self.GetRaftAddress(), ApiAddress: s.self.GetApiAddress()}
}

// greetPeers greets the other controllers until ctx ends.
func (s *Server) greetPeers(ctx context.Context) {
	for {
		view := s.replica.View()
		var group sync.WaitGroup
		for _, address := range s.addressesToGreet(view) {
			group.Go(func() { s.greet(ctx, address) })
		}
		group.Wait()
		s.recordRaftAddress(ctx, s.ownMember())
		wait := greetEvery
		if s.replica.Leader().ID == "" && s.replica.Quarantined() == "" {
			wait = greetUrgently
		}
		if !wake.Sleep(ctx, wait) {
			return
		}
	}
}

func (s *Server) addressesToGreet(view *fsm.View) []string {
	if !s.belongs() {
		return nil
	}
	addresses := slices.Clone(s.peers.seeds)
	for member := range view.Members() {
		if member.Id != s.replica.ID() {
			addresses = append(addresses, s.peers.announced(member.Id))
		}
	}
	if s.replica.Leader().IsSelf {
		for _, former := range fsm.LastRestore(view).GetFormerMembers() {
			addresses = append(addresses, former.ApiAddress)
		}
	}
	slices.Sort(addresses)
	return slices.DeleteFunc(slices.Compact(addresses), func(address string) bool { return address == "" || address == s.self.GetApiAddress() })
}

func (s *Server) greet(ctx context.Context, address string) {
	asking, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	status, err := s.peers.at(address).Status(asking, &peerv1.StatusRequest{Caller: s.ownMember()})
	if err == nil {
		s.followMember(ctx, status.GetMember())
	}
}

// followMember takes in the addresses that another member names as its own.
func (s *Server) followMember(ctx context.Context, member *apiv1.Member) {
	movable, ok := s.replica.(movableReplica)
	server, isMember := s.findServer(member.GetId())
	if !ok || !isMember || member.Id == s.replica.ID() || member.ApiAddress == "" || member.RaftAddress == "" {
		return
	}
	leader, known := s.replica.Leader(), s.peers.announced(member.Id)
	hasNewAPI := known != "" && known != member.ApiAddress
	// An operator may have added a member under another Raft address than its own, so a configured one that works is kept.
	isUnreachable := leader.ID == "" || (leader.IsSelf && (server.LastContact < 0 || server.LastContact > unreachableAfter))
	hasNewRaft := server.Address != member.RaftAddress && isUnreachable
	if hasNewAPI && s.answersAs(ctx, known, member) {
		return // its directory was copied, and the original still runs
	}
	if hasNewAPI || hasNewRaft || s.peers.hasMoved(member.Id) {
		s.peers.setMoved(member.Id, member.ApiAddress)
		movable.SetPeerAddress(member.Id, member.RaftAddress)
		s.recordRaftAddress(ctx, member)
	}
}

// answersAs reports whether another process than the member answers with its id at an address.
func (s *Server) answersAs(ctx context.Context, address string, member *apiv1.Member) bool {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	status, err := s.peers.at(address).Status(ctx, &peerv1.StatusRequest{})
	return err == nil && status.GetMember().GetId() == member.Id && status.Member.ApiAddress != member.ApiAddress
}

func (s *Server) findServer(id string) (replica.Server, bool) {
	servers := s.replica.Servers()
	if i := slices.IndexFunc(servers, func(server replica.Server) bool { return server.ID == id }); i >= 0 {
		return servers[i], true
	}
	return replica.Server{}, false
}

// recordRaftAddress brings the Raft configuration up to date with a member's address, if this controller leads.
func (s *Server) recordRaftAddress(ctx context.Context, member *apiv1.Member) {
	movable, ok := s.replica.(movableReplica)
	server, isMember := s.findServer(member.Id)
	if !ok || !isMember || !s.replica.Leader().IsSelf || member.RaftAddress == "" || server.Address == member.RaftAddress {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, silenceOfLeader)
	defer cancel()
	if err := movable.Readdress(ctx, member.Id, member.RaftAddress); err != nil {
		s.log.Debug("could not record a controller's new address", "member", member.Name, "error", err)
		return
	}
	s.log.Info("a controller has a new address", "member", member.Name, "from", server.Address, "to", member.RaftAddress)
}

// setPresentAddresses puts into members the API addresses that are known here, which may be newer than the state's.
func (s *Server) setPresentAddresses(members []*apiv1.Member) {
	for i, member := range members {
		present := s.peers.movedTo(member.Id)
		if member.Id == s.replica.ID() {
			present = s.self.GetApiAddress()
		}
		if member.ApiAddress != "" && present != "" && present != member.ApiAddress {
			members[i] = proto.CloneOf(member)
			members[i].ApiAddress = present
		}
	}
}

// announceToAgents tells agents where the controllers are, while this one leads. Once it calls all of them, if they may know no
// present address; from then on those that it does not hear from.
func (s *Server) announceToAgents(ctx context.Context) {
	if s.agents == nil {
		return
	}
	view := s.replica.View()
	recorded := view.Member(s.replica.ID())
	callAll := fsm.OpenRestore(view) != nil || (recorded != nil && recorded.ApiAddress != s.self.GetApiAddress())
	var calls silentCalls
	for round := 0; ; round++ {
		changed := s.replica.LeaderChanged()
		if s.replica.Leader().IsSelf {
			view = s.replica.View()
			agents := s.agentsToCall(view, callAll, round%announceDownEvery == 0)
			if !callAll {
				agents = calls.takeTurn(agents)
			}
			s.announceTo(ctx, view, agents)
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
func (s *Server) agentsToCall(view *fsm.View, all, alsoDown bool) []string {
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

func (s *Server) announceTo(ctx context.Context, view *fsm.View, agents []string) {
	request := &nodev1.AnnounceControllersRequest{ClusterId: view.ClusterID(), Incarnation: view.Incarnation()}
	for _, member := range s.members(view) {
		if member.ApiAddress != "" {
			request.Controllers = append(request.Controllers, member.ApiAddress)
		}
	}
	var group errgroup.Group
	group.SetLimit(maxAnnouncements)
	for _, address := range agents {
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, announceTimeout)
			defer cancel()
			_ = s.agents.AnnounceControllers(ctx, address, request) // most silent nodes are simply off
			return nil
		})
	}
	_ = group.Wait()
}

func (p *Peers) setMoved(id, address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moved[id] = address
}

// movedTo returns the API address at which a member was found after it had moved; empty if it has not.
func (p *Peers) movedTo(id string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.moved[id]
}

func (p *Peers) hasMoved(id string) bool { return p.movedTo(id) != "" }

// answerGreeting takes in where a calling controller is, and completes the status with what discovery and recovery need.
func (s *Server) answerGreeting(ctx context.Context, caller *apiv1.Member, status *peerv1.StatusResponse) {
	status.RestoredIncarnation = lineageHolder{s}.Lineage().Incarnation
	if movable, ok := s.replica.(movableReplica); ok && s.replica.Quarantined() == "" {
		last := movable.LastEntry()
		status.LastLogIndex, status.LastLogTerm = last.Index, last.Term
	}
	if caller == nil || caller.Name != rpc.PrincipalOf(ctx).Name {
		return
	}
	// Checking the caller's old address may take longer than the caller waits.
	s.background.Go(func() { s.followMember(s.lifetime, caller) })
}
