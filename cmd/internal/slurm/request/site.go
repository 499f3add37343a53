package request

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/outer"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The time for reading the site's options outlasts an election. The help is printed without them sooner.
const siteTimeout, siteHelpTimeout = 15 * time.Second, time.Second

// Table returns a command's options. It asks the cluster for the site's own only when a name is unknown.
func Table(ctx context.Context, s *session.Session, command submit.Command) *option.Table {
	table := command.Table()
	table.Site = sync.OnceValues(func() ([]option.Option, error) { return readSiteOptions(ctx, s, siteTimeout) })
	outer.Adapt(ctx, s, table)
	return table
}

func readSiteOptions(ctx context.Context, s *session.Session, timeout time.Duration) ([]option.Option, error) {
	if s.Dial == nil { // The session only prints texts.
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cluster, err := s.Cluster(ctx)
	if err != nil {
		return nil, errors.New(s.Sentence(err))
	}
	answer, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return nil, errors.New(s.Sentence(err))
	}
	return submit.SiteOptions(answer.GetConfiguration().GetSettings().GetJobOptions()), nil
}
