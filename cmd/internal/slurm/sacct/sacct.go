package sacct

import (
	"context"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/internal/spool"
)

// parallel is how many jobs are asked for their steps at once. One client must not occupy a whole controller.
const parallel = 16

// idsPerCall is how many ids one listing may name, so that each call is a small load for the controller.
const idsPerCall = 5_000

// Table is the option table of sacct.
func Table() *option.Table {
	const none, required, optional = option.None, option.Required, option.Optional
	const oneCluster = "there is one cluster here, and no federation"
	return &option.Table{Options: []option.Option{
		{Long: "accounts", Short: 'A', Arity: required, List: true, Meta: "NAMES", Help: "jobs of these accounts"},
		{Long: "allclusters", Short: 'L', Arity: none, Help: "all clusters", Harmless: oneCluster},
		{Long: "allocations", Short: 'X', Arity: none, Help: "no steps"},
		{Long: "allusers", Short: 'a', Arity: none, Help: "jobs of all users"},
		{Long: "array", Arity: none, Help: "a line for each element of an array"},
		{Long: "associations", Short: 'x', Arity: required, Refused: "associations have no ids; use --accounts and --user"},
		{Long: "batch-script", Short: 'B', Arity: none, Help: "the scripts of the jobs that --jobs names"},
		{Long: "brief", Short: 'b', Arity: none, Help: "id, state and exit code"},
		{Long: "clusters", Short: 'M', Arity: required, List: true, Meta: "NAMES", Help: "must name this cluster, or all", Env: "SLURM_CLUSTERS"},
		{Long: "completion", Short: 'c', Arity: none, Refused: "there is one record of jobs, which is complete"},
		{Long: "constraints", Short: 'C', Arity: required, List: true, Meta: "FEATURES", Help: "jobs whose constraints name all of these"},
		{Long: "delimiter", Arity: required, Meta: "TEXT", Help: "between columns of -p and -P"},
		{Long: "duplicates", Short: 'D', Arity: none, Help: "also attempts after which a job was started again"},
		{Long: "endtime", Short: 'E', Arity: required, Meta: "TIME", Help: "jobs until then"},
		{Long: "env-vars", Arity: none, Refused: "only a job's owner can read its environment, with the API call GetBlob"},
		{Long: "federation", Arity: none, Help: "jobs of the federation", Harmless: oneCluster, Env: "SACCT_FEDERATION"},
		{Long: "expand-patterns", Arity: none, Help: "expand all patterns of file names, as for the first task"},
		{Long: "fields", Same: "format", Arity: required, List: true, Meta: "FIELDS"},
		{Long: "file", Short: 'f', Arity: required, Refused: "records are in the replicated state"},
		{Long: "flags", Short: 'F', Arity: required, Refused: "jobs have no such flags"},
		{Long: "format", Short: 'o', Arity: required, List: true, Meta: "FIELDS", Help: "columns, as JobID,State%20", Env: "SACCT_FORMAT"},
		{Long: "gid", Short: 'g', Arity: required, List: true, Meta: "GROUPS", Help: "jobs of these groups"},
		{Long: "group", Same: "gid", Arity: required, List: true, Meta: "GROUPS"},
		{Long: "help", Short: 'h', Arity: none, Help: "this text"},
		{Long: "helpformat", Short: 'e', Arity: none, Help: "the names of columns"},
		{Long: "helpreason", Arity: none, Help: "the words of --reason, except those of single limits"},
		{Long: "helpstate", Arity: none, Help: "the words of --state"},
		{Long: "jobs", Short: 'j', Arity: required, List: true, Meta: "IDS", Help: "these jobs or steps"},
		{Long: "job", Same: "jobs", Arity: required, List: true, Meta: "IDS"},
		{Long: "json", Arity: optional, Meta: "PARSER", Help: "everything, as JSON"},
		{Long: "local", Arity: none, Help: "this cluster only", Harmless: oneCluster, Env: "SACCT_LOCAL"},
		{Long: "long", Short: 'l', Arity: none, Help: "more columns"},
		{Long: "name", Arity: required, List: true, Meta: "NAMES", Help: "jobs of these names"},
		{Long: "ncpus", Short: 'I', Arity: required, Meta: "MIN[-MAX]", Help: "jobs with so many CPUs"},
		{Long: "nnodes", Short: 'i', Arity: required, Meta: "MIN[-MAX]", Help: "jobs with so many nodes"},
		{Long: "noconvert", Arity: none, Help: "sizes in MiB"},
		{Long: "nodelist", Short: 'N', Arity: required, Meta: "HOSTS", Help: "jobs that ran on these nodes"},
		{Long: "noheader", Short: 'n', Arity: none, Help: "no lines of headers"},
		{Long: "parsable", Short: 'p', Arity: none, Help: "columns with | after each"},
		{Long: "parsable2", Short: 'P', Arity: none, Help: "columns with | between them"},
		{Long: "partition", Short: 'r', Arity: required, List: true, Meta: "NAMES", Help: "jobs of these partitions"},
		{Long: "qos", Short: 'q', Arity: required, List: true, Meta: "NAMES", Help: "jobs with these QOS"},
		{Long: "reason", Short: 'R', Arity: required, List: true, Meta: "REASONS", Help: "jobs with these reasons"},
		{Long: "starttime", Short: 'S', Arity: required, Meta: "TIME", Help: "jobs since then"},
		{Long: "state", Short: 's', Arity: required, List: true, Meta: "STATES", Help: "jobs in these states at that time"},
		{Long: "timelimit-max", Short: 'K', Arity: required, Meta: "TIME", Help: "jobs with at most this limit"},
		{Long: "timelimit-min", Short: 'k', Arity: required, Meta: "TIME", Help: "jobs with this limit; with --timelimit-max, with at least this limit"},
		{Long: "truncate", Short: 'T', Arity: none, Help: "cut times to --starttime and --endtime"},
		{Long: "uid", Short: 'u', Arity: required, List: true, Meta: "USERS", Help: "jobs of these users"},
		{Long: "units", Arity: required, Meta: "K|M|G|T|P", Help: "unit of sizes"},
		{Long: "usage", Arity: none, Help: "a short list of options"},
		{Long: "use-local-uid", Arity: none, Help: "names of this host", Harmless: "names always come from the job or this host"},
		{Long: "user", Same: "uid", Arity: required, List: true, Meta: "USERS"},
		{Long: "verbose", Short: 'v', Arity: none, Help: "say more", Harmless: "there is nothing more to say"},
		{Long: "version", Short: 'V', Arity: none, Help: "the release of Slurm whose dialect is spoken"},
		{Long: "wckeys", Short: 'W', Arity: required, List: true, Meta: "KEYS", Help: "jobs with these keys"},
		{Long: "whole-hetjob", Arity: optional, Meta: "yes|no", Value: "yes", Help: "all components of a job of which one is named, or only the first of a job named by its id"},
		{Long: "yaml", Same: "json", Arity: optional, Meta: "PARSER"},
	}}
}

// Run is the command. It returns 0, also if nothing is found, or 1.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	o, err := table.ParseOptions(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	switch {
	case s.Texts(table, o, "", "Lists jobs and their steps, also those that have ended."):
		return 0
	case o.Has("helpformat"):
		format.NameList(s.Stdout, columns())
		return 0
	case o.Has("helpreason"):
		format.WordList(s.Stdout, slices.Values(value.ReasonWords()))
		return 0
	case o.Has("helpstate"):
		format.WordList(s.Stdout, strings.SplitSeq(value.StateWords()+",REQUEUED", ","))
		return 0
	case o.Has("batch-script") && !o.Has("jobs"):
		s.Errorf("--batch-script needs --jobs")
		return 1
	}
	env, err := table.Environment(s.Lookup)
	if err != nil {
		return s.Wrong(err)
	}
	if err := addLayouts(table, o); err != nil {
		return s.Wrong(err)
	}
	q, err := parse(s, o.Over(env))
	if err != nil {
		return s.Wrong(err)
	}
	cluster, err := s.Cluster(ctx)
	if err != nil {
		return s.Fail(fetch.Error("slurmdb_jobs_get", err))
	}
	if list := q.options.Text("clusters"); !session.AsksFor(list, cluster) {
		return s.Wrong(session.UnknownCluster(list, cluster.ClusterName()))
	}
	if q.options.Has("batch-script") {
		return q.writeScripts(ctx, s, cluster)
	}
	return q.writeLines(ctx, s, cluster)
}

func (q *query) writeLines(ctx context.Context, s *session.Session, cluster session.Cluster) int {
	var records spool.Records
	err := q.eachPage(ctx, s, cluster, func(lines []*line) error {
		if q.options.Has("json") {
			return addJSON(&records, lines)
		}
		return spool.AddPage(&records, lines, sortKey, func(to []byte, l *line) ([]byte, error) { return q.layout.AppendRow(to, l), nil })
	})
	switch {
	case err != nil:
		return s.Fail(fetch.Error("slurmdb_jobs_get", err))
	case q.options.Has("json"):
		return document.Print(s, cluster.ClusterName(), object{{Key: "jobs", Value: document.Spooled(&records)}})
	case records.Print(s.Stdout, q.layout.AppendHeader(nil)) != nil:
		return 1
	}
	return 0
}
