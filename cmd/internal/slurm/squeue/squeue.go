package squeue

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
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

// flushBytes is how much output is gathered before it is written: a little less than a pipe holds.
const flushBytes = 60 << 10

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
		q.filter.Nodes = hosts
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
	rows, view, err := q.rows(ctx, s, cluster, json)
	if err != nil {
		return s.Fail(fetch.Error("slurm_load_jobs", err))
	}
	if rows == nil && q.named == 1 && !q.options.Has("only-job-state") {
		return s.Fail("slurm_load_jobs error: Invalid job id specified")
	}
	if json && q.steps {
		return document.Print(s, view.Cluster, document.Steps(rows, view))
	}
	if json {
		return document.WriteJobs(s, rows, view)
	}
	if q.every > 0 || q.options.Has("long") {
		fmt.Fprintln(s.Stdout, view.Now.Format("Mon Jan 02 15:04:05 2006"))
	}
	if q.options.Has("clusters") {
		fmt.Fprintf(s.Stdout, "CLUSTER: %s\n", view.Cluster)
	}
	return q.write(s.Stdout, rows)
}

// components shows heterogeneous jobs by those of their components that are wanted.
func (q *query) components(ctx context.Context, cluster session.Cluster, rows []*row) []*row {
	all := make([]*row, 0, len(rows))
	for _, r := range rows {
		if len(r.Job.GetSpec().GetResources().GetComponents()) == 0 {
			all = append(all, r)
			continue
		}
		var shares []*apiv1.NodeShare
		if !r.Pending() { // Where it can't be read, nodes are left out.
			answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.Job.GetId()})
			if err == nil {
				shares = answer.GetShares()
			}
		}
		for _, part := range r.Components(shares) {
			if q.ids.HasComponent(r.Job.GetId(), part.Offset) && part.Passes(q.filter) && (shares == nil || part.OnNodes(q.filter.GetNodes())) {
				all = append(all, part)
			}
		}
	}
	return all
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
	for _, name := range names {
		if !slices.ContainsFunc(answer.GetNodes(), func(n *apiv1.Node) bool { return n.GetSpec().GetName() == name }) {
			return name, nil
		}
	}
	return "", nil
}

// write prints header and rows; a layout without any field prints nothing.
func (q *query) write(to io.Writer, rows []*row) int {
	if len(q.unknown) > 0 && len(q.layout.Columns) == 0 {
		return 0
	}
	out := make([]byte, 0, 2*flushBytes)
	if !q.options.Has("noheader") {
		out = q.layout.AppendHeader(out)
	}
	for _, r := range rows {
		out = q.layout.AppendRow(out, r)
		if len(out) >= flushBytes {
			if _, err := to.Write(out); err != nil {
				return 1
			}
			out = out[:0]
		}
	}
	if _, err := to.Write(out); err != nil {
		return 1
	}
	return 0
}

// rows asks for jobs or steps and keeps those that are wanted, sorted. nil means that none of the jobs that were named
// exists.
func (q *query) rows(ctx context.Context, s *session.Session, cluster session.Cluster, full bool) ([]*row, *record.View, error) {
	view := fetch.NewView(s, cluster)
	view.Raw = q.options.Has("noconvert")
	view.ExpandsPatterns = q.options.Has("expand-patterns")
	wide := q.layout.NeedsFull() || slices.ContainsFunc(q.keys, func(k format.SortKey) bool { return letters[k.Letter].Full })
	request := &apiv1.ListJobsRequest{Filter: q.filter, Brief: !full && !wide, Steps: q.steps}
	if !q.filter.GetActive() && q.named == 0 && !q.steps {
		q.filter.EndedSince = fetch.Recent(s.Now())
	}
	listing, err := fetch.JobsOrStale(ctx, cluster, request, s.Stderr)
	if err != nil {
		return nil, nil, err
	}
	view.Now = listing.Now
	if !q.steps {
		if err := fetch.AddPartitionNodes(ctx, cluster, view, listing.Jobs, request.Read); err != nil {
			return nil, nil, err
		}
	}
	if q.options.Has("priority") {
		answer, err := cluster.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Read: request.Read})
		if err != nil {
			return nil, nil, err
		}
		view.PriorityTiers = map[string]uint32{}
		for _, p := range answer.GetPartitions() {
			view.PriorityTiers[p.Name] = min(p.PriorityTier, math.MaxInt32)
		}
	}
	if full || q.uses(planned) {
		view.Starts = fetch.Starts(ctx, cluster)
	}
	if full || q.reservations != nil || q.uses(completed) {
		err = fetch.Complete(ctx, cluster, view, listing.Jobs, request.Read)
	}
	if err == nil && (full || q.uses(memoryHeaders)) {
		err = fetch.AddDefaultMemory(ctx, cluster, view, listing.Jobs, request.Read)
	}
	if err == nil && (full || q.uses(dependencyHeaders)) {
		err = fetch.AddAwaitedArrays(ctx, cluster, view, listing.Jobs, request.Read)
	}
	if err == nil && q.options.Has("json") && !q.steps {
		err = fetch.AddRunningSteps(ctx, cluster, view, listing.Jobs, request.Read)
	}
	if err != nil {
		return nil, nil, err
	}
	if q.named > 0 && len(listing.Jobs) == 0 {
		exists, err := q.exists(ctx, cluster)
		if err != nil || !exists {
			return nil, view, err
		}
	}
	rows := make([]*row, 0, len(listing.Jobs))
	if q.steps {
		rows = q.stepRows(rows, listing, view)
	} else {
		for _, job := range listing.Jobs {
			rows = q.jobRows(rows, job, view)
		}
		rows = q.components(ctx, cluster, rows)
	}
	order(rows, q.keys, q.steps)
	return rows, view, nil
}

// uses tells whether a field with one of these headers is shown or sorted by.
func (q *query) uses(headers map[string]bool) bool {
	return slices.ContainsFunc(q.layout.Columns, func(c format.Column[*row]) bool { return headers[c.Field.Header] }) ||
		slices.ContainsFunc(q.keys, func(k format.SortKey) bool { return headers[letters[k.Letter].Header] })
}

// completed are the headers of fields that need fetch.Complete.
var completed = map[string]bool{"RESERVATION": true, "WAIT4SWITCH": true}

// memoryHeaders are those of fields that need fetch.AddDefaultMemory.
var memoryHeaders = map[string]bool{"MIN_MEMORY": true, "TRES_ALLOC": true}

// dependencyHeaders are those of fields that need fetch.AddAwaitedArrays.
var dependencyHeaders = map[string]bool{"DEPENDENCY": true}

// planned are the headers of fields that show when and where jobs are expected to begin.
var planned = map[string]bool{"START_TIME": true, "END_TIME": true, "SCHEDNODES": true}

// exists tells whether a job that was named exists, though other filters left it out.
func (q *query) exists(ctx context.Context, cluster session.Cluster) (bool, error) {
	if q.named > 1 {
		return true, nil
	}
	listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{JobIds: q.filter.GetJobIds(), Elements: q.filter.GetElements()}, Brief: true})
	return err == nil && len(listing.Jobs) > 0, err
}

// wanted applies the filters that the server does not know, or takes more widely.
func (q *query) wanted(r *row) bool {
	job := r.Job
	return r.InReservation(q.reservations) && r.InPartition(q.filter.GetPartitions()) && r.OnNodes(q.filter.GetNodes()) &&
		r.HasQos(q.options.Text("qos")) && (q.licenses == nil || r.HasLicense(q.licenses)) &&
		(q.notUser == nil || job.GetOwner().GetUid() != *q.notUser) && (q.ids.Components == nil || q.ids.Has(job)) && q.states.Match(job.GetStatus())
}

func (q *query) jobRows(rows []*row, job *apiv1.Job, view *record.View) []*row {
	partitions := []string{""}
	if named := job.GetSpec().GetPartitions(); len(named) > 1 && q.options.Has("priority") && job.GetStatus().GetState() == apiv1.JobState_JOB_STATE_PENDING {
		partitions = named
	}
	for _, name := range partitions {
		switch r := (&row{Job: job, Partition: name, View: view, Some: q.ids.Some(job)}); {
		case !q.wanted(r):
		case q.options.Has("array") || q.options.Has("array-unique"):
			rows = append(rows, r.Each()...)
		default:
			rows = append(rows, r)
		}
	}
	return rows
}

func (q *query) stepRows(rows []*row, listing *fetch.Listing, view *record.View) []*row {
	jobs := map[uint32]*apiv1.Job{}
	for _, job := range listing.Jobs {
		jobs[job.GetId()] = job
	}
	for _, step := range listing.Steps {
		job := jobs[step.GetJobId()]
		r := &row{Job: job, Step: step, View: view}
		switch {
		case job == nil || !q.wanted(r):
		case q.stepIDs != nil && !q.stepIDs[[2]uint32{job.GetId(), step.GetId()}] && !q.stepIDs[[2]uint32{job.GetId(), record.BatchStep + 1}]:
		case step.GetState() == apiv1.StepState_STEP_STATE_PREPARING || step.GetState() == apiv1.StepState_STEP_STATE_RUNNING:
			rows = append(rows, r)
		}
	}
	return rows
}
