package server

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

// Controllers are known by their ids, not their addresses. Each one greets the others at the addresses in the state and in --join,
// and both sides learn where the other is now. The same call tells a replaced controller of a restore (lineage.go).

// Bounds of discovery.
const (
	// greetEvery is the pause between greetings while there is a leader, and greetUrgently while there is none.
	// A replaced controller must learn of it soon, and controllers that moved must meet before they can elect.
	greetEvery    = 2 * time.Second
	greetUrgently = 500 * time.Millisecond
	// unreachableAfter is the silence after which a leader tries the address that a member names instead of the configured one.
	unreachableAfter = 2 * time.Second
)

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
		var group errgroup.Group
		for _, address := range s.addressesToGreet(view) {
			group.Go(func() error { return wake.Catch(func() { s.greet(ctx, address) }) })
		}
		if err := group.Wait(); err != nil {
			panic(err) // only this goroutine is supervised
		}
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
	if !s.core.IsMember() {
		return nil
	}
	addresses := slices.Clone(s.peers.Seeds)
	for member := range view.Members() {
		if member.Id != s.replica.ID() {
			addresses = append(addresses, s.peers.AddressOf(member.Id))
		}
	}
	if s.replica.Leader().IsSelf {
		for _, former := range records.LastRestore(view).GetFormerMembers() {
			addresses = append(addresses, former.ApiAddress)
		}
	}
	slices.Sort(addresses)
	return slices.DeleteFunc(slices.Compact(addresses), func(address string) bool { return address == "" || address == s.self.GetApiAddress() })
}

func (s *Server) greet(ctx context.Context, address string) {
	status, err := s.peers.AskStatus(ctx, address, &peerv1.StatusRequest{Caller: s.ownMember()})
	if err != nil {
		return
	}
	if _, isMember := s.findServer(status.GetMember().GetId()); isMember && status.Member.Leader {
		s.core.NoteLeaderApplied(status.Member.AppliedIndex)
	}
	s.followMember(ctx, status.GetMember())
}

// followMember takes in the addresses that another member names as its own.
func (s *Server) followMember(ctx context.Context, member *apiv1.Member) {
	movable, ok := s.replica.(movableReplica)
	server, isMember := s.findServer(member.GetId())
	if !ok || !isMember || member.Id == s.replica.ID() || member.ApiAddress == "" || member.RaftAddress == "" {
		return
	}
	leader, known := s.replica.Leader(), s.peers.AddressOf(member.Id)
	hasNewAPI := known != "" && known != member.ApiAddress
	// An operator may have added a member under another Raft address than its own, so a configured one that works is kept.
	isUnreachable := leader.ID == "" || (leader.IsSelf && (server.LastContact < 0 || server.LastContact > unreachableAfter))
	hasNewRaft := server.Address != member.RaftAddress && isUnreachable
	if hasNewAPI && s.answersAs(ctx, known, member) {
		return // its directory was copied, and the original still runs
	}
	if hasNewAPI || hasNewRaft || s.peers.MovedTo(member.Id) != "" {
		s.peers.SetMoved(member.Id, member.ApiAddress)
		movable.SetPeerAddress(member.Id, member.RaftAddress)
		s.recordRaftAddress(ctx, member)
	}
}

// answersAs reports whether another process than the member answers with its id at an address.
func (s *Server) answersAs(ctx context.Context, address string, member *apiv1.Member) bool {
	status, err := s.peers.AskStatus(ctx, address, &peerv1.StatusRequest{})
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
	ctx, cancel := context.WithTimeout(ctx, core.SilenceOfLeader)
	defer cancel()
	if err := movable.Readdress(ctx, member.Id, member.RaftAddress); err != nil {
		s.log.Debug("could not record a controller's new address", "member", member.Name, "error", err)
		return
	}
	s.log.Info("a controller has a new address", "member", member.Name, "from", server.Address, "to", member.RaftAddress)
}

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
	s.core.Go(func() { s.followMember(s.core.Lifetime, caller) })
}

// hasTwinAt reports whether another process answers at an address with this controller's id: its data directory or this one is a copy.
func (s *Server) hasTwinAt(ctx context.Context, address string) bool {
	return address != "" && address != s.self.GetApiAddress() && s.answersAs(ctx, address, s.ownMember())
}
