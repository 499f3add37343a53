package sprio

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Table is the table of sprio.
func Table() *option.Table {
	const none, required, optional = option.None, option.Required, option.Optional
	return &option.Table{Options: []option.Option{
		{Long: "cluster", Arity: required, Same: "clusters", Meta: "CLUSTER"},
		{Long: "clusters", Short: 'M', Arity: required, Meta: "NAMES", Help: "must name this cluster, or all", Env: "SLURM_CLUSTERS"},
		{Long: "federation", Arity: none, Help: "jobs of the federation", Harmless: "there is no federation"},
		{Long: "format", Short: 'o', Arity: required, Meta: "FORMAT", Help: "columns as %[.][WIDTH]LETTER", Env: "SPRIO_FORMAT"},
		{Long: "help", Arity: none, Help: "this text"},
		{Long: "jobs", Short: 'j', Arity: required, Meta: "JOB,...", Help: "only these jobs"},
		{Long: "json", Arity: optional, Meta: "PARSER", Help: "everything, as JSON"},
		{Long: "local", Arity: none, Help: "this cluster", Harmless: "there is no other"},
		{Long: "long", Short: 'l', Arity: none, Help: "more columns"},
		{Long: "noheader", Short: 'h', Arity: none, Help: "no header"},
		{Long: "norm", Short: 'n', Arity: none, Help: "factors between 0 and 1 instead of points"},
		{Long: "partition", Short: 'p', Arity: required, Meta: "PARTITION,...", Help: "only jobs that may go there"},
		{Long: "sibling", Arity: none, Help: "jobs of the federation's clusters", Harmless: "there is no federation"},
		{Long: "sort", Short: 'S', Arity: required, Meta: "FIELDS", Help: "order by letters of --format, with - largest first"},
		{Long: "usage", Arity: none, Help: "a short list of options"},
		{Long: "user", Short: 'u', Arity: required, Meta: "USER,...", Help: "only jobs of these users"},
		{Long: "verbose", Short: 'v', Arity: none, Help: "first list the options in force"},
		{Long: "version", Short: 'V', Arity: none, Help: "the release of Slurm whose dialect is spoken"},
		{Long: "weights", Short: 'w', Arity: none, Help: "the weights of the factors instead of jobs"},
		{Long: "yaml", Same: "json", Arity: optional, Meta: "PARSER"},
	}}
}

// row is a job in a partition, or the line of weights.
type row struct {
	*apiv1.PriorityFactors
	weights bool
	cluster string
}

func points(of func(*apiv1.PriorityFactors) uint32) func(*row) string {
	return func(r *row) string { return fmt.Sprint(of(r.PriorityFactors)) }
}

// noPoints is a factor of Slurm that adds nothing to a priority here.
func noPoints(*row) string { return "0" }

// noTres is the list of factors by resource, of which there are none.
func noTres(*row) string { return "" }

// part is a factor between 0 and 1.
func part(i int) func(*row) string {
	return func(r *row) string {
		if r.weights || i >= len(r.FactorsPpm) {
			return ""
		}
		return fmt.Sprintf("%.7f", float64(r.FactorsPpm[i])/1e6)
	}
}

func text(of func(*row) string) func(*row) string {
	return func(r *row) string {
		if r.weights {
			return ""
		}
		return of(r)
	}
}

// fields are the letters of --format.
var fields = map[byte]format.Field[*row]{
	'a': {Header: "AGE", Value: part(0)}, 'A': {Header: "AGE", Value: points((*apiv1.PriorityFactors).GetAge)},
	'b': {Header: "ASSOC", Value: text(func(*row) string { return "0.0000000" })}, 'B': {Header: "ASSOC", Value: noPoints},
	'c': {Header: "CLUSTER", Value: text(func(r *row) string { return r.cluster })},
	'S': {Header: "SITE", Value: func(r *row) string { return fmt.Sprint(r.SiteFactor) }},
	't': {Header: "TRES", Value: noTres}, 'T': {Header: "TRES", Value: noTres},
	'f': {Header: "FAIRSHARE", Value: part(1)}, 'F': {Header: "FAIRSHARE", Value: points((*apiv1.PriorityFactors).GetFairShare)},
	'i': {Header: "JOBID", Value: func(r *row) string {
		if r.weights {
			return "Weights"
		}
		return fmt.Sprint(r.JobId)
	}},
	'j': {Header: "JOBSIZE", Value: part(2)}, 'J': {Header: "JOBSIZE", Value: points((*apiv1.PriorityFactors).GetJobSize)},
	'N': {Header: "NICE", Value: text(func(r *row) string { return fmt.Sprint(r.Nice) })},
	'o': {Header: "ACCOUNT", Value: text(func(r *row) string { return r.Account })},
	'p': {Header: "PARTITION", Value: part(3)}, 'P': {Header: "PARTITION", Value: points((*apiv1.PriorityFactors).GetPartition)},
	'q': {Header: "QOS", Value: part(4)}, 'Q': {Header: "QOS", Value: points((*apiv1.PriorityFactors).GetQos)},
	'n': {Header: "QOSNAME", Value: text(func(r *row) string { return cmp.Or(r.QosName, record.NormalQos) })},
	'r': {Header: "PARTITION", Value: text(func(r *row) string { return r.PartitionName })},
	'u': {Header: "USER", Value: text(func(r *row) string { return r.User })},
	'y': {Header: "PRIORITY", Value: text(func(r *row) string { return fmt.Sprintf("%.14f", float64(r.Priority)/float64(^uint32(0))) })},
	'Y': {Header: "PRIORITY", Value: text(func(r *row) string { return fmt.Sprint(r.Priority) })},
}

// usualLayout has Slurm's columns. Without --long it leaves out the factors that have no weight.
func usualLayout(o *option.Set, weights *apiv1.PrioritySettings) string {
	switch {
	case o.Has("long") && o.Has("norm"):
		return "%.15i %9r %.8u %10y %10a %10b %10f %10j %10p %10q %20t"
	case o.Has("long"):
		return "%.15i %9r %.8u %.8o %.10Y %.10S %.10A %.10B %.10F %.10J %.10P %.10n %.10Q %.11N %.20T"
	}
	layout := "%.15i %9r"
	if o.Has("user") {
		layout += " %.8u"
	}
	if o.Has("norm") {
		layout += " %10y"
	} else {
		layout += " %.10Y %.10S"
	}
	for _, factor := range []struct {
		letter string
		weight uint32
	}{
		{"A", weights.GetAgeWeight()}, {"F", weights.GetFairShareWeight()}, {"J", weights.GetJobSizeWeight()},
		{"P", weights.GetPartitionWeight()}, {"Q", weights.GetQosWeight()},
	} {
		switch {
		case factor.weight == 0:
		case o.Has("norm"):
			layout += " %10" + strings.ToLower(factor.letter)
		default:
			layout += " %.10" + factor.letter
		}
	}
	return layout
}

// number is what a letter sorts by.
var number = map[byte]func(*row) int64{
	'a': func(r *row) int64 { return int64(r.Age) }, 'f': func(r *row) int64 { return int64(r.FairShare) }, 'i': func(r *row) int64 { return int64(r.JobId) },
	'j': func(r *row) int64 { return int64(r.JobSize) }, 'p': func(r *row) int64 { return int64(r.Partition) },
	'q': func(r *row) int64 { return int64(r.Qos) }, 'y': func(r *row) int64 { return int64(r.Priority) }, 'n': func(r *row) int64 { return int64(r.Nice) },
	's': func(r *row) int64 { return int64(r.SiteFactor) },
}

// Run is the command.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	o, err := table.ParseOptions(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	if s.Texts(table, o, "", "Says what the priorities of waiting jobs are made of.") {
		return 0
	}
	env, err := table.Environment(s.Lookup)
	if err != nil {
		return s.Wrong(err)
	}
	o = o.Over(env)
	named, err := fetch.JobIDs(o.Text("jobs"))
	keys := []format.SortKey{}
	if err == nil {
		keys, err = format.SortKeys(o.Text("sort"), func(letter byte) bool { return fields[letter].Value != nil || number[letter|0x20] != nil })
	}
	if err == nil {
		err = document.ChooseParser(s, o)
	}
	if err != nil {
		return s.Wrong(err)
	}
	cluster, err := s.Cluster(ctx)
	if err != nil {
		return s.Fail(fetch.Error("slurm_load_job_prio", err))
	}
	if list := o.Text("clusters"); !session.AsksFor(list, cluster) {
		return s.Wrong(session.UnknownCluster(list, cluster.ClusterName()))
	}
	if o.Has("verbose") && !o.Has("json") {
		fmt.Fprint(s.Stdout, table.Describe(o))
	}
	settings, err := fetch.Settings(ctx, cluster, nil)
	if err != nil {
		return s.Fail(fetch.Error("slurm_load_ctl_conf", err))
	}
	w := settings.GetPriority()
	if o.Has("weights") {
		return write(s, o, w, []*row{{PriorityFactors: &apiv1.PriorityFactors{Age: w.GetAgeWeight(), FairShare: w.GetFairShareWeight(), JobSize: w.GetJobSizeWeight(),
			Partition: w.GetPartitionWeight(), Qos: w.GetQosWeight(), SiteFactor: 1}, weights: true}})
	}
	jobs, err := listPriorities(ctx, cluster, named)
	if err != nil {
		return s.Fail(fetch.Error("slurm_load_job_prio", err))
	}
	rows := choose(s, o, jobs, cluster.ClusterName())
	if len(keys) == 0 {
		keys = []format.SortKey{{Letter: 'i'}}
	}
	format.Sort(rows, keys, comparison)
	if o.Has("json") {
		return document.Print(s, cluster.ClusterName(), document.Object{{Key: "jobs", Value: objects(rows)}})
	}
	if len(rows) == 0 && (o.Has("jobs") || o.Has("user")) {
		fmt.Fprintln(s.Stdout, "Unable to find jobs matching user/id(s) specified")
		return 0
	}
	return write(s, o, w, rows)
}

// listPriorities asks for the named jobs, or for all. The components of a job have one priority, and so have an array's pending elements.
func listPriorities(ctx context.Context, cluster session.Cluster, named *fetch.Named) ([]*apiv1.PriorityFactors, error) {
	ids := slices.Clone(named.IDs)
	for _, e := range named.Elements {
		ids = append(ids, e.GetJobId())
	}
	if len(named.Components) > 0 {
		listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{JobIds: named.Listed()}, Brief: true})
		if err != nil {
			return nil, err
		}
		for _, job := range listing.Jobs {
			if named.Has(job) && !slices.Contains(ids, job.GetId()) {
				ids = append(ids, job.GetId())
			}
		}
	}
	if named.Count > 0 && len(ids) == 0 {
		return nil, nil
	}
	answer, err := cluster.Accounts().ListPriorities(ctx, &apiv1.ListPrioritiesRequest{JobIds: ids})
	return answer.GetJobs(), err
}

func choose(s *session.Session, o *option.Set, jobs []*apiv1.PriorityFactors, cluster string) []*row {
	users := strings.Split(o.Text("user"), ",")
	for i, user := range users {
		if uid, err := strconv.ParseUint(user, 10, 32); err == nil {
			users[i] = s.UserName(uint32(uid))
		}
	}
	userList := strings.Join(users, ",")
	rows := []*row{}
	match := func(list, word string) bool { return list == "" || slices.Contains(strings.Split(list, ","), word) }
	for _, j := range jobs {
		if match(userList, j.User) && match(o.Text("partition"), j.PartitionName) {
			rows = append(rows, &row{PriorityFactors: j, cluster: cluster})
		}
	}
	return rows
}

// comparison orders rows by the field of a letter.
func comparison(letter byte) func(a, b *row) int {
	if amount := number[letter|0x20]; amount != nil {
		return func(a, b *row) int { return cmp.Compare(amount(a), amount(b)) }
	}
	text := fields[letter].Value
	return func(a, b *row) int { return strings.Compare(text(a), text(b)) }
}

func write(s *session.Session, o *option.Set, weights *apiv1.PrioritySettings, rows []*row) int {
	layout := usualLayout(o, weights)
	if o.Has("format") {
		layout = o.Text("format")
	}
	columns, err := format.Letters(layout, fields)
	if err != nil {
		return s.Wrong(err)
	}
	out := bufio.NewWriter(s.Stdout)
	if !o.Has("noheader") {
		out.Write(columns.AppendHeader(nil)) // errors come back from Flush
	}
	for _, r := range rows {
		out.Write(columns.AppendRow(nil, r))
	}
	if err := out.Flush(); err != nil {
		return s.Wrong(err)
	}
	return 0
}

func objects(rows []*row) []document.Object {
	all := make([]document.Object, 0, len(rows))
	for _, r := range rows {
		o := document.Object{
			{Key: "job_id", Value: r.JobId}, {Key: "partition", Value: r.PartitionName}, {Key: "user_name", Value: r.User}, {Key: "account", Value: r.Account},
			{Key: "qos", Value: r.QosName}, {Key: "priority", Value: r.Priority}, {Key: "fixed", Value: r.Fixed},
			{Key: "age", Value: r.Age}, {Key: "fairshare", Value: r.FairShare}, {Key: "job_size", Value: r.JobSize}, {Key: "partition_points", Value: r.Partition},
			{Key: "qos_points", Value: r.Qos}, {Key: "nice", Value: r.Nice}, {Key: "site", Value: r.SiteFactor},
		}
		for i, name := range []string{"age_factor", "fairshare_factor", "job_size_factor", "partition_factor", "qos_factor"} {
			if i < len(r.FactorsPpm) {
				o = append(o, document.Pair{Key: name, Value: float64(r.FactorsPpm[i]) / 1e6})
			}
		}
		all = append(all, o)
	}
	return all
}
