package sdiag

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Table is the option table of sdiag.
func Table() *option.Table {
	const none, required, optional = option.None, option.Required, option.Optional
	return &option.Table{Options: []option.Option{
		{Long: "all", Short: 'a', Arity: none, Help: "show the statistics", Harmless: "it is the default"},
		{Long: "cluster", Arity: required, Same: "clusters", Meta: "NAME"},
		{Long: "clusters", Short: 'M', Arity: required, Meta: "NAME", Help: "must name this cluster", Env: "SLURM_CLUSTERS"},
		{Long: "help", Short: 'h', Arity: none, Help: "this text"},
		{Long: "json", Arity: optional, Meta: "PARSER", Help: "print JSON"},
		{Long: "no-trunc", Arity: none, Help: "do not shorten the host lists of pending calls", Harmless: "no calls wait for nodes"},
		{Long: "reset", Short: 'r', Arity: none, Refused: "the counters start again with each leader; use rates over the controllers' metrics"},
		{Long: "sort-by-id", Short: 'i', Arity: none, Help: "sort calls by id"},
		{Long: "sort-by-time", Short: 't', Arity: none, Help: "sort calls by total time"},
		{Long: "sort-by-time2", Short: 'T', Arity: none, Help: "sort calls by mean time"},
		{Long: "usage", Arity: none, Help: "a short list of options"},
		{Long: "version", Short: 'V', Arity: none, Help: "the release of Slurm that is followed"},
		{Long: "yaml", Same: "json", Arity: optional, Meta: "PARSER"},
	}}
}

// statistics are the figures that Muster has.
type statistics struct {
	now time.Time
	// Job records that are not archived yet. As in Slurm, failed counts only failures of nodes.
	submitted, pending, running, completed, canceled, failed uint64
	// scheduler has the counters of the leader's term. Both may be nil.
	scheduler *apiv1.SchedulerStatus
	calls     *apiv1.CallStatistics
}

// perPass is the mean of a total over the scheduling passes.
func (f *statistics) perPass(total uint64) uint64 { return total / max(1, f.scheduler.GetPasses()) }

func (f *statistics) passesPerMinute() uint64 {
	since := record.At(f.scheduler.GetSince())
	if since.IsZero() {
		return 0
	}
	return uint64(float64(f.scheduler.GetPasses()) / max(1, f.now.Sub(since).Minutes()))
}

// Run is the command.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	options, err := table.ParseOptions(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	if s.Texts(table, options, "", "Shows counters of jobs, of the scheduler and of calls.") {
		return 0
	}
	if err := document.ChooseParser(s, options); err != nil {
		return s.Wrong(err)
	}
	environment, err := table.Environment(s.Lookup)
	if err != nil {
		return s.Wrong(err)
	}
	cluster, err := s.Cluster(ctx)
	var answer *apiv1.GetClusterResponse
	if err == nil {
		answer, err = cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{WithCalls: true})
	}
	if err != nil {
		return s.Fail(fetch.Error("slurm_get_statistics", err))
	}
	if name := options.Over(environment).Text("clusters"); !session.NamesCluster(name, cluster.ClusterName()) {
		return s.Wrong(fmt.Errorf("--clusters=%s: this is cluster %s", name, cluster.ClusterName()))
	}
	figures := collectStatistics(answer)
	arrangeCalls(figures.calls, options)
	if options.Has("json") {
		return document.Print(s, cluster.ClusterName(), document.Object{{Key: "statistics", Value: figures.object()}})
	}
	if _, err := fmt.Fprint(s.Stdout, figures.text()); err != nil {
		return s.Wrong(err)
	}
	return 0
}

func collectStatistics(answer *apiv1.GetClusterResponse) *statistics {
	figures := &statistics{now: fetch.StateTime(answer.GetInfo()), scheduler: answer.GetScheduler(), calls: answer.GetCalls()}
	for state, count := range answer.GetJobsByState() {
		figures.submitted += count
		switch state {
		case "PENDING":
			figures.pending += count
		case "CONFIGURING", "RUNNING":
			figures.running += count
		case "CANCELLED":
			figures.canceled += count
		case "NODE_FAIL", "BOOT_FAIL":
			figures.failed += count
		default:
			figures.completed += count
		}
	}
	return figures
}
