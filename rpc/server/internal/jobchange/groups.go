package jobchange

import (
	"context"
	"errors"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// namedGroups returns the groups by which partitions and reservations admit users, sorted.
func namedGroups(view *fsm.View) (groups []string) {
	for _, p := range view.Configuration().GetPartitions() {
		groups = append(groups, p.AllowGroups...)
	}
	for e := range view.Entries(state.EntryReservation) {
		groups = append(groups, e.GetReservation().Groups...)
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// lookUpGroups returns those of some groups that a user is in. It fails if the name service does not answer.
func lookUpGroups(uid uint32, among []string) (groups []string, err error) {
	account, err := nss.System.Account(uid)
	if errors.Is(err, nss.ErrNotFound) && !nss.System.HasDirectory() {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, name := range among {
		gid, err := nss.System.GroupID(name)
		if err != nil && !errors.Is(err, nss.ErrNotFound) {
			return nil, err
		}
		if err == nil && slices.Contains(account.Groups, gid) {
			groups = append(groups, name)
		}
	}
	return groups, nil
}

// recordGroups returns a view that has a user's present groups. While the name service is down, the recorded ones hold.
func (s *Service) recordGroups(ctx context.Context, view *fsm.View, uid uint32, user string) (*fsm.View, error) {
	among := namedGroups(view)
	if len(among) == 0 || user == "" {
		return view, nil
	}
	groups, err := lookUpGroups(uid, among)
	if err != nil || slices.Equal(groups, view.Entry(state.EntryUserGroups.Key(user)).GetUserGroups().GetGroups()) {
		return view, nil
	}
	record := &logv1.Command_RecordGroups{RecordGroups: &logv1.UserGroups{User: user, Groups: groups}}
	result, err := s.core.Commit(ctx, &logv1.Command{Principal: s.core.Principal(), Op: record}, true)
	if err != nil {
		return nil, err
	}
	return s.core.ViewAt(ctx, result.Revision)
}

// recordOwnersGroups is recordGroups for the owners of the jobs that a request moves.
func (s *Service) recordOwnersGroups(ctx context.Context, view *fsm.View, request *apiv1.UpdateJobRequest) (_ *fsm.View, err error) {
	ids := slices.Clone(request.JobIds)
	for _, elements := range request.Elements {
		ids = append(ids, elements.JobId)
	}
	asked := map[uint32]bool{}
	for _, id := range ids {
		owner := view.Job(id).GetOwner()
		if owner == nil || asked[owner.Uid] || len(asked) == intake.MaxUserLookups {
			continue
		}
		asked[owner.Uid] = true
		if view, err = s.recordGroups(ctx, view, owner.Uid, owner.User); err != nil {
			return nil, err
		}
	}
	return view, nil
}
