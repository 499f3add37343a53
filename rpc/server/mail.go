package server

import (
	"context"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/mail"
)

// DeliverMail runs the site's mail program for the queued messages until ctx ends. The leader of the term calls it.
func (s *Server) DeliverMail(ctx context.Context, term uint64) {
	mail.Deliver(ctx, mailCluster{Replica: s.replica, core: s.core, term: term}, s.log)
}

// mailCluster is mail.Cluster.
type mailCluster struct {
	Replica
	core *core.Controller
	term uint64
}

func (c mailCluster) Report(ctx context.Context, report *logv1.ReportMail) error {
	_, err := c.core.ApplyInTerm(ctx, c.term, &logv1.Command{Op: &logv1.Command_ReportMail{ReportMail: report}})
	return err
}
