package server

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/attention"
)

// attentionPoll is how old the list behind the metrics may be: less than the usual interval between scrapes.
const attentionPoll = 10 * time.Second

// listAttention returns what needs a person. cluster comes from describeCluster, and caller is nil for the leader itself.
func (s *Server) listAttention(view *fsm.View, cluster *apiv1.GetClusterResponse, caller *apiv1.Principal) *apiv1.Attention {
	return attention.List(attention.Sources{View: view, Cluster: cluster, Version: s.self.GetVersion(), Now: clustertime.Now()}, caller)
}

// WatchAttention keeps giving the list of what needs a person to report, and announces its new matters to webhooks. The
// leader calls it for the duration of its term.
func (s *Server) WatchAttention(ctx context.Context, term uint64, report func(*apiv1.Attention)) {
	wake.Supervise(ctx, "attention", func(ctx context.Context) {
		var announcer attention.Announcer
		for ctx.Err() == nil {
			view := s.replica.View()
			list := s.listAttention(view, s.describeCluster(ctx, view), nil)
			report(list)
			if news := announcer.Next(list, view.Webhooks(), time.Now()); news != nil {
				command := &logv1.Command{Op: &logv1.Command_AnnounceAttention{AnnounceAttention: news}}
				if _, err := s.core.ApplyInTerm(ctx, term, command); err != nil {
					s.log.Debug("what needs attention could not be announced; retrying", "error", err)
				}
			}
			wake.Sleep(ctx, attentionPoll)
		}
	})
}
