package server

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

// announce lets the cluster know this controller's addresses and abilities, once it belongs to the cluster, and again
// when the state says something else.
func (s *Server) announce(ctx context.Context) {
	for ctx.Err() == nil {
		changed := s.replica.Changed() // before View, so that no publication is missed
		view := s.replica.View()
		if !s.core.IsMember() || view.ClusterID() == "" || s.replica.Quarantined() != "" {
			wake.SleepOrWake(ctx, announcePause, changed)
			continue
		}
		member := s.ownMemberWithVersion()
		member.ConsoleUrl = s.self.GetConsoleUrl()
		if current := view.Member(s.replica.ID()); current != nil && proto.Equal(current, member) {
			// Look again soon: while the log is replayed, the state may show an older announcement of this same release.
			wake.Sleep(ctx, announcePause)
			continue
		}
		if address := view.Member(s.replica.ID()).GetApiAddress(); s.hasTwinAt(ctx, address) {
			s.log.Error("not announced: another process uses this controller's id, so one of the two has a copied data directory",
				"id", s.replica.ID(), "address", address)
			wake.Sleep(ctx, time.Minute)
			continue
		}
		trying, cancel := context.WithTimeout(ctx, core.SilenceOfLeader)
		result, err := s.core.Propose(trying, &logv1.Command{Principal: s.core.Principal(),
			Op: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Member: member}}}, true)
		cancel()
		switch {
		case err != nil:
			s.log.Debug("this controller could not announce itself yet", "error", err)
		case result.Refusal != nil:
			s.log.Error("the cluster refused the announcement of this controller", "reason", result.Refusal.Reason,
				"sentence", result.Refusal.Sentence)
		default:
			s.log.Info("announced", "id", member.Id, "address", member.ApiAddress)
			if _, err := s.core.ViewAt(ctx, result.Revision); err != nil {
				return
			}
			continue
		}
		wake.Sleep(ctx, announcePause)
	}
}

func (s *Server) ownMemberWithVersion() *apiv1.Member {
	member := s.ownMember()
	member.SupportedLevel, member.Version = s.self.GetSupportedLevel(), s.self.GetVersion()
	return member
}

// JoinCluster asks the controllers that c knows to add this one as a learner, again and again, until this controller has
// heard of it through Raft or ctx ends. It returns at once if this controller is a member already.
func (s *Server) JoinCluster(ctx context.Context, c *client.Client) error {
	for !s.core.IsMember() {
		err := s.askToJoin(ctx, c)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			s.log.Warn("joining the cluster failed; trying again", "error", errdetail.Sentence(err))
			if !wake.Sleep(ctx, joinPause) {
				return ctx.Err()
			}
			continue
		}
		for deadline := time.Now().Add(core.SilenceOfLeader); !s.core.IsMember() && time.Now().Before(deadline); {
			if !wake.SleepOrWake(ctx, catchUpCheck, s.replica.Changed()) {
				return ctx.Err()
			}
		}
	}
	return nil
}

// askToJoin leaves a cluster alone until its feature level is one at which this controller runs.
func (s *Server) askToJoin(ctx context.Context, c *client.Client) error {
	ctx, cancel := context.WithTimeout(ctx, client.DefaultTimeout)
	defer cancel()
	// The answer may come from a controller that is joining too, and would wait in vain to catch up.
	stale := &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}
	status, err := c.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{Read: stale})
	if err != nil {
		return err
	}
	if err := level.CheckRunnable(status.Level); err != nil {
		return err
	}
	_, err = c.Cluster().ChangeMember(ctx, &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_AddLearner{AddLearner: s.ownMemberWithVersion()}})
	return err
}

// stepAside leaves this controller's removal to another one, and reports whether another one can lead. A controller that has been
// removed could neither finish the call nor commit its audit record.
func (s *Server) stepAside(ctx context.Context) bool {
	return s.TransferLeadership(ctx) == nil
}
