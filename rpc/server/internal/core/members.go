package core

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Principal is this controller as the author of a command.
func (c *Controller) Principal() *apiv1.Principal {
	return &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: c.Self.GetName()}
}

// IsMember reports whether this controller is a member of the cluster, as far as it knows.
func (c *Controller) IsMember() bool {
	return slices.ContainsFunc(c.Replica.Servers(), func(server replica.Server) bool { return server.ID == c.Replica.ID() })
}

// Members lists the controllers as Raft and the state know them: by name, then id.
func (c *Controller) Members(view *fsm.View) []*apiv1.Member {
	leader := c.Replica.Leader()
	byID := map[string]*apiv1.Member{}
	for member := range view.Members() {
		byID[member.Id] = proto.CloneOf(member)
	}
	var list []*apiv1.Member
	for _, server := range c.Replica.Servers() {
		member := byID[server.ID]
		if member == nil { // it has not announced itself yet
			member = &apiv1.Member{Id: server.ID, RaftAddress: server.Address}
		}
		member.Voter = server.Voter
		member.Leader = server.ID == leader.ID
		list = append(list, member)
	}
	slices.SortFunc(list, func(a, b *apiv1.Member) int {
		return cmp.Or(notation.Compare(a.Name, b.Name), cmp.Compare(a.Id, b.Id))
	})
	c.SetPresentAddresses(list)
	return list
}

// SetPresentAddresses puts into members the API addresses that are known here, which may be newer than the state's.
func (c *Controller) SetPresentAddresses(members []*apiv1.Member) {
	for i, member := range members {
		present := c.Peers.MovedTo(member.Id)
		if member.Id == c.Replica.ID() {
			present = c.Self.GetApiAddress()
		}
		if member.ApiAddress != "" && present != "" && present != member.ApiAddress {
			members[i] = proto.CloneOf(member)
			members[i].ApiAddress = present
		}
	}
}

// LeaderAddress returns the API address of the leader as far as the state here tells it, or "".
func (c *Controller) LeaderAddress() string {
	leader := c.Replica.Leader()
	if leader.IsSelf {
		return c.Self.GetApiAddress()
	}
	return c.Peers.AddressOf(leader.ID)
}
