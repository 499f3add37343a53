package sreport

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Table is the option table of sreport.
func Table() *option.Table {
	const none, required = option.None, option.Required
	const oneCluster = "there is one cluster, and no federation"
	return &option.Table{Options: []option.Option{
		{Long: "all_clusters", Short: 'a', Arity: none, Help: "all clusters", Harmless: oneCluster},
		{Long: "cluster", Short: 'M', Arity: required, Meta: "NAME", Help: "must name this cluster, or all", Env: "SREPORT_CLUSTER"},
		{Long: "federation", Arity: none, Help: "the federation", Harmless: oneCluster},
		{Long: "help", Short: 'h', Arity: none, Help: "this text"},
		{Long: "local", Arity: none, Help: "this cluster only", Harmless: oneCluster},
		{Long: "noheader", Short: 'n', Arity: none, Help: "no title and no header"},
		{Long: "parsable", Short: 'p', Arity: none, Help: "columns with | after each"},
		{Long: "parsable2", Short: 'P', Arity: none, Help: "columns with | between them"},
		{Long: "quiet", Short: 'Q', Arity: none, Help: "no warnings"},
		{Long: "time", Short: 't', Arity: required, Meta: "UNIT", Help: "Seconds, Minutes (the default), Hours, Percent, SecPer, MinPer or HourPer"},
		{Long: "tres", Short: 'T', Arity: required, Meta: "TRES,...", Help: "cpu (the default), mem, node, billing, gres/gpu or ALL", Env: "SREPORT_TRES"},
		{Long: "usage", Arity: none, Help: "a short list of options"},
		{Long: "verbose", Short: 'v', Arity: none, Help: "say more", Harmless: "there is nothing more to say"},
		{Long: "version", Short: 'V', Arity: none, Help: "the release of Slurm that is followed"},
	}}
}

const purpose = `Reports allocated resource time. The default period is yesterday.

  cluster Utilization
  cluster AccountUtilizationByUser [Accounts=LIST] [Users=LIST] [Tree]
  cluster UserUtilizationByAccount [Accounts=LIST] [Users=LIST]
  user TopUsage [Accounts=LIST] [Users=LIST] [TopCount=N] [Group]
  job SizesByAccount [Accounts=LIST] [Users=LIST] [Grouping=N,...] [FlatView] [PrintJobCount]
                     [Partitions=LIST] [Nodes=LIST] [Jobs=LIST] [GID=LIST]
  reservation Utilization

Every report takes Start=TIME, End=TIME and Format=FIELDS.`

// Run is the command.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	options, words, err := table.Parse(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	if s.Texts(table, options, "REPORT [KEY=VALUE...]", purpose) {
		return 0
	}
	environment, err := table.Environment(s.Lookup)
	if err != nil {
		return s.Wrong(err)
	}
	q, err := parseQuery(options.Over(environment), words, s.Now().Truncate(time.Second))
	if err != nil {
		return s.Wrong(err)
	}
	cluster, err := s.Cluster(ctx)
	if err != nil {
		return s.Fail(fetch.Error("sreport", err))
	}
	if q.clusters != "" && !session.NamesCluster(q.clusters, cluster.ClusterName()) {
		return s.Wrong(fmt.Errorf("cluster %s is not known: this is cluster %s", q.clusters, cluster.ClusterName()))
	}
	if q.report == reservationUtilization {
		rows, err := readReservations(ctx, cluster, q)
		if err != nil {
			return s.Fail(fetch.Error("sreport", err))
		}
		if err := writeReservations(s.Stdout, q, cluster.ClusterName(), rows); err != nil {
			return s.Wrong(err)
		}
		return 0
	}
	used, err := readUsage(ctx, s, cluster, q)
	var settings *apiv1.Settings
	if err == nil {
		settings, err = fetch.Settings(ctx, cluster, nil)
	}
	if err != nil {
		return s.Fail(fetch.Error("sreport", err))
	}
	if q.report == clusterUtilization {
		completeFrom, err := used.readDowntime(ctx, cluster)
		if err != nil {
			return s.Fail(fetch.Error("sreport", err))
		}
		if completeFrom != nil && completeFrom.AsTime().After(q.start) && !options.Has("quiet") {
			s.Line("warning: node events before %s are not kept, so their time counts as Idle", completeFrom.AsTime().Local().Format(time.DateTime))
		}
	}
	if settings.GetPrivateJobs() && s.UID != 0 && !options.Has("quiet") {
		s.Line("warning: jobs are private, and the report covers only those that you may see")
	}
	if err := writeReport(s.Stdout, q, used); err != nil {
		return s.Wrong(err)
	}
	return 0
}
