package squeue

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Layouts of Slurm.
const (
	layoutJobs  = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R"
	layoutLong  = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R"
	layoutStart = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %20Y %R"
	layoutSteps = "%.15i %.8j %.9P %.8u %.9M %N"
	layoutState = "%.18i %.2t"
	stepsLong   = "%.15i %.8j %.9P %.8u %.9M %.9l %N"
)

// query is what a command line asks for.
type query struct {
	options *option.Set
	filter  *apiv1.JobFilter
	states  value.StateFilter
	named   int // how many ids were named
	ids     *fetch.Named
	stepIDs map[[2]uint32]bool
	steps   bool
	// reservations are those that jobs may ask for; nil for all jobs.
	reservations []string
	licenses     []string
	nodes        record.NodeSet
	notUser      *uint32
	layout       format.Layout[*row]
	unknown      []string // names of -O that no field has
	keys         []format.SortKey
	startOnly    bool
	every        time.Duration
}

// Run is the command. It returns 0, or 1 if words cannot be parsed, the cluster cannot be asked, or the one job named
// does not exist.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	o, operands, err := table.Parse(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	switch {
	case s.Texts(table, o, "", "Lists jobs, or with --steps their steps."):
		return 0
	case o.Has("helpformat"):
		format.LetterList(s.Stdout, letters)
		return 0
	case o.Has("helpFormat"):
		format.WordList(s.Stdout, maps.Keys(names()))
		return 0
	case o.Has("helpstate"):
		format.WordList(s.Stdout, strings.SplitSeq(value.StateWords(), ","))
		return 0
	}
	env, err := table.Environment(s.Lookup)
	if err != nil {
		return s.Wrong(err)
	}
	if o.Has("format") || o.Has("Format") { // either on the command line wins over both variables
		env.Drop("format")
		env.Drop("Format")
	}
	q, err := parse(ctx, s, o.Over(env), operands)
	if err != nil {
		return s.Wrong(err)
	}
	if q.options.Has("verbose") && !q.options.Has("json") {
		fmt.Fprint(s.Stdout, table.Describe(q.options))
	}
	for _, name := range q.unknown { // said, and otherwise without consequence, as in Slurm
		s.Errorf("Invalid job format specification: %s", name)
	}
	return session.Iterate(ctx, q.every, func() int { return list(ctx, s, q) })
}

// parse turns options into a query.
func parse(ctx context.Context, s *session.Session, o *option.Set, operands []string) (*query, error) {
	q := &query{options: o, filter: &apiv1.JobFilter{}, steps: o.Has("steps"), startOnly: o.Has("start")}
	jobs, stepList := o.Text("jobs"), o.Text("steps")
	for _, word := range operands {
		v, asked := o.Get("jobs")
		switch digit := word != "" && word[0] >= '0' && word[0] <= '9'; {
		case asked && !v.Given && jobs == "":
			jobs = word
		case digit && q.steps && stepList == "":
			stepList = word
		default:
			return nil, fmt.Errorf("Unrecognized option: %s", word)
		}
	}
	for _, read := range []func() error{
		func() error { return q.readJobs(ctx, s, jobs, stepList) },
		func() error { return q.readWho(s) },
		q.readStates,
		q.readLayout,
	} {
		if err := read(); err != nil {
			return nil, err
		}
	}
	var err error
	if q.every, err = session.ParseIterate(o); err != nil {
		return nil, err
	}
	if err := document.ChooseParser(s, o); err != nil {
		return nil, err
	}
	return q, nil
}

func (q *query) readJobs(ctx context.Context, s *session.Session, jobs, stepList string) error {
	ids, err := fetch.JobIDs(jobs)
	if err != nil {
		return err
	}
	q.ids, q.named = ids, ids.Count
	if ids.Count > 0 {
		q.filter.JobIds, q.filter.Elements = ids.Listed(), ids.Elements
	}
	if stepList == "" {
		return nil
	}
	q.stepIDs = map[[2]uint32]bool{}
	for word := range strings.SplitSeq(stepList, ",") {
		word, err := fetch.OwnID(ctx, s, word)
		if err != nil {
			return err
		}
		job, step, dotted, err := fetch.Step(word)
		if err != nil {
			return err
		}
		q.filter.JobIds = append(q.filter.JobIds, job)
		if !dotted {
			step = record.BatchStep + 1 // any step of it
		}
		q.stepIDs[[2]uint32{job, step}] = true
	}
	return nil
}

func (q *query) readWho(s *session.Session) error {
	o := q.options
	if v, ok := o.Get("user"); ok {
		uids, err := s.UserIDs(v.Text)
		if err != nil {
			return err
		}
		q.filter.Uids = uids
	}
	if o.Has("me") {
		q.filter.Uids = []uint32{s.UID}
	}
	if o.Has("notme") {
		q.notUser = &s.UID
	}
	for name, to := range map[string]*[]string{
		"account": &q.filter.Accounts, "name": &q.filter.Names, "partition": &q.filter.Partitions, "licenses": &q.licenses,
	} {
		if v, ok := o.Get(name); ok && v.Text != "" {
			*to = strings.Split(v.Text, ",")
		}
	}
	q.filter.Accounts = value.WithLowerCase(q.filter.Accounts)
	if v, ok := o.Get("nodelist"); ok {
		hosts, err := value.Hosts(v.Text)
		if err != nil {
			return fmt.Errorf("Invalid node name specified: %w", err)
		}
		if i := slices.Index(hosts, "localhost"); i >= 0 {
			hosts[i] = s.LocalNode()
		}
		q.filter.Nodes, q.nodes = hosts, record.NewNodeSet(hosts)
	}
	if v, ok := o.Get("reservation"); ok {
		q.reservations = strings.Split(v.Text, ",")
	}
	return nil
}

func (q *query) readStates() error {
	usual := "PENDING,CONFIGURING,RUNNING,SUSPENDED,COMPLETING"
	if q.startOnly {
		usual = "PENDING"
	}
	var err error
	if q.states, err = value.ParseStates(cmp.Or(q.options.Text("states"), usual)); err != nil {
		return fmt.Errorf("%w\nValid job states include: %s", err, value.StateWords())
	}
	ended := q.states.All
	for state := range q.states.States {
		ended = ended || value.Ended(state)
	}
	q.filter.Active = !ended && q.named == 0 && !q.steps
	return nil
}

func (q *query) readLayout() error {
	o := q.options
	fields, defaultKeys := letters, "P,t,-p"
	text := layoutJobs
	switch {
	case q.steps && o.Has("long"):
		fields, text, defaultKeys = stepLetters, stepsLong, "P,i"
	case q.steps:
		fields, text, defaultKeys = stepLetters, layoutSteps, "P,i"
	case q.startOnly:
		text, defaultKeys = layoutStart, "S"
	case o.Has("only-job-state"):
		text = layoutState
	case o.Has("long"):
		text = layoutLong
	}
	if v, ok := o.Get("format"); ok {
		text = format.ExpandAll(v.Text, fields)
	}
	var err error
	if q.layout, err = format.Letters(text, fields); err != nil {
		return err
	}
	if v, ok := o.Get("Format"); ok {
		known := names()
		if q.steps {
			known = stepNames()
		}
		if q.layout, q.unknown, err = format.Names(v.Text, known); err != nil {
			return err
		}
	}
	if v, ok := o.Get("sort"); ok {
		defaultKeys = withoutClusterKey(v.Text)
	}
	keys, err := format.SortKeys(defaultKeys, func(letter byte) bool { return numeric[letter] != nil || letters[letter].Value != nil })
	q.keys = keys
	return err
}

// withoutClusterKey drops the only sort key that is a word: all jobs are of one cluster.
func withoutClusterKey(keys string) string {
	isCluster := func(key string) bool { return strings.EqualFold(strings.TrimLeft(key, "+-"), "cluster") }
	return strings.Join(slices.DeleteFunc(strings.Split(keys, ","), isCluster), ",")
}

// list asks once and prints.
func list(ctx context.Context, s *session.Session, q *query) int {
	cluster, err := s.Cluster(ctx)
	if err != nil {
		s.Line("%s", fetch.Error("slurm_load_jobs", err))
		return 1
	}
	if !s.CheckCluster(q.options.Text("clusters"), cluster) {
		return 1
	}
	if name, err := q.strange(ctx, cluster); err != nil {
		return s.Fail(fetch.Error("slurm_load_node", err))
	} else if name != "" {
		s.Errorf("Invalid node name %s", name)
		return 1
	}
	json := q.options.Has("json")
	records, view, err := q.readRecords(ctx, s, cluster)
	if err != nil {
		return s.Fail(fetch.Error("slurm_load_jobs", err))
	}
	if records == nil && q.named == 1 && !q.options.Has("only-job-state") {
		return s.Fail("slurm_load_jobs error: Invalid job id specified")
	}
	records = cmp.Or(records, &spool.Records{})
	if json && q.steps {
		return document.Print(s, view.Cluster, document.Steps(records, view))
	}
	if json {
		return document.Print(s, view.Cluster, document.Jobs(records, view.Now))
	}
	if q.every > 0 || q.options.Has("long") {
		fmt.Fprintln(s.Stdout, view.Now.Format("Mon Jan 02 15:04:05 2006"))
	}
	if q.options.Has("clusters") {
		fmt.Fprintf(s.Stdout, "CLUSTER: %s\n", view.Cluster)
	}
	return q.write(s.Stdout, records)
}

// strange returns the first node of --nodelist that the cluster does not have; empty if there is none.
func (q *query) strange(ctx context.Context, cluster session.Cluster) (string, error) {
	names := q.filter.GetNodes()
	if len(names) == 0 {
		return "", nil
	}
	answer, err := cluster.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: names})
	if detail := errdetail.Of(err); detail.GetReason() == "NODE_UNKNOWN" {
		return strings.TrimPrefix(detail.GetSubject(), "node "), nil
	}
	if err != nil {
		return "", err
	}
	known := record.NodeSet{}
	for _, n := range answer.GetNodes() {
		known[n.GetSpec().GetName()] = true
	}
	for _, name := range names {
		if !known[name] {
			return name, nil
		}
	}
	return "", nil
}

// write prints header and rows; a layout without any field prints nothing.
func (q *query) write(to io.Writer, records *spool.Records) int {
	if len(q.unknown) > 0 && len(q.layout.Columns) == 0 {
		return 0
	}
	var header []byte
	if !q.options.Has("noheader") {
		header = q.layout.AppendHeader(nil)
	}
	if records.Print(to, header) != nil {
		return 1
	}
	return 0
}
