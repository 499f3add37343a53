package sacct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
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
		{Long: "env-vars", Arity: none, Refused: "environments are shown to nobody"},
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
	if list := q.options.Text("clusters"); !session.NamesCluster(list, cluster.ClusterName()) {
		return s.Wrong(session.UnknownCluster(list, cluster.ClusterName()))
	}
	lines, view, err := q.lines(ctx, s, cluster)
	if err != nil {
		return s.Fail(fetch.Error("slurmdb_jobs_get", err))
	}
	if q.options.Has("batch-script") {
		return writeScripts(ctx, s, cluster, lines)
	}
	if q.options.Has("json") {
		return writeJSON(s, lines, view)
	}
	if err := q.layout.Write(s.Stdout, lines); err != nil {
		return 1
	}
	return 0
}

// query is what a command line asks for.
type query struct {
	options    *option.Set
	filter     *apiv1.JobFilter
	layout     *format.List[*line]
	wanted     map[uint32][]*wanted // by --jobs: what is named of a job or an array
	named      bool
	from       time.Time
	to         time.Time
	states     *value.StateFilter
	checks     []func(*record.Row) bool
	units      byte
	components componentChoice
	hosts      map[uint32]string // names of nodes by number, where earlier attempts are shown
}

func parse(s *session.Session, o *option.Set) (*query, error) {
	q := &query{options: o, filter: &apiv1.JobFilter{}}
	for _, read := range []func(*session.Session) error{q.readJobs, q.readWho, q.readNumbers, q.readTimes} {
		if err := read(s); err != nil {
			return nil, err
		}
	}
	if v, ok := o.Get("units"); ok {
		if len(v.Text) != 1 || !strings.Contains(unitLetters, strings.ToUpper(v.Text)) {
			return nil, fmt.Errorf("Invalid unit type '%s'. Possible options are 'KMGTP'", v.Text)
		}
		q.units = strings.ToUpper(v.Text)[0]
	}
	if err := document.CheckParser(o); err != nil {
		return nil, err
	}
	q.components = componentsOfID
	if v, ok := o.Get("whole-hetjob"); ok {
		switch strings.ToLower(v.Text) {
		case "yes", "y":
			q.components = allComponents
		case "no", "n":
			q.components = namedComponentsOnly
		default:
			return nil, fmt.Errorf("Invalid --whole-hetjob value %q: use yes or no", v.Text)
		}
	}
	var err error
	q.layout, err = format.NewList(columns(), layoutUsual, o)
	return q, err
}

func (q *query) readJobs(*session.Session) error {
	v, ok := q.options.Get("jobs")
	if !ok {
		return nil
	}
	q.named, q.wanted = true, map[uint32][]*wanted{}
	for _, word := range fetch.Split(v.Text) {
		head, tail, dotted := strings.Cut(strings.TrimSpace(word), ".")
		w := &wanted{whole: !dotted}
		if err := w.jobs.Add(head); err != nil {
			return err
		}
		if dotted {
			_, step, _, err := fetch.Step("1." + tail)
			if err != nil {
				return fmt.Errorf("Invalid job id: %s", word)
			}
			w.step = step
		}
		for _, id := range w.jobs.Listed() {
			q.filter.JobIds = append(q.filter.JobIds, id)
			q.wanted[id] = append(q.wanted[id], w)
		}
		for _, e := range w.jobs.Elements {
			q.wanted[e.GetJobId()] = append(q.wanted[e.GetJobId()], w)
			q.filter.Elements = append(q.filter.Elements, e)
		}
	}
	slices.Sort(q.filter.JobIds)
	q.filter.JobIds = slices.Compact(q.filter.JobIds)
	q.checks = append(q.checks, func(r *record.Row) bool { // not for a component that it does not have
		has := func(w *wanted) bool { return w.jobs.Has(r.Job) }
		return slices.ContainsFunc(q.wanted[r.Job.GetId()], has) || slices.ContainsFunc(q.wanted[r.ArrayID()], has)
	})
	return nil
}

// wanted is a job, an element of an array, or a step of one of them that was named.
type wanted struct {
	jobs  fetch.Named
	whole bool
	step  uint32
}

// which tells what was named of a job: all of it, or some steps; and of an array which elements that wait.
func (q *query) which(job *apiv1.Job) (steps []uint32, some string) {
	named := &fetch.Named{}
	of := q.wanted[job.GetId()]
	if array := job.GetStatus().GetArrayJobId(); array != job.GetId() && array != 0 {
		of = append(slices.Clone(of), q.wanted[array]...)
	}
	for _, w := range of {
		if !w.jobs.Has(job) {
			continue
		} else if w.whole {
			named.IDs, named.Elements, steps = append(named.IDs, w.jobs.Listed()...), append(named.Elements, w.jobs.Elements...), nil
		} else if named.Empty() {
			steps = append(steps, w.step)
		}
	}
	if !named.Empty() {
		some = named.Some(job)
	}
	return steps, some
}

func (q *query) readWho(s *session.Session) error {
	o := q.options
	switch v, ok := o.Get("uid"); {
	case ok:
		uids, err := s.UserIDs(v.Text)
		if err != nil {
			return err
		}
		q.filter.Uids = uids
	case s.UID != 0 && !q.named && !o.Has("allusers"):
		q.filter.Uids = []uint32{s.UID}
	}
	for name, to := range map[string]*[]string{"accounts": &q.filter.Accounts, "name": &q.filter.Names, "partition": &q.filter.Partitions} {
		if v, ok := o.Get(name); ok && v.Text != "" {
			*to = strings.Split(v.Text, ",")
		}
	}
	q.filter.Accounts = value.WithLowerCase(q.filter.Accounts)
	if v, ok := o.Get("nodelist"); ok {
		hosts, err := notation.Expand(v.Text)
		if err != nil {
			return err
		}
		q.filter.Nodes = hosts
	}
	if list := o.Text("constraints"); list != "" {
		if strings.ContainsAny(list, "&|*[]()") {
			return fmt.Errorf("--constraints=%s: name features, divided by commas", list)
		}
		for name := range strings.SplitSeq(list, ",") {
			q.checks = append(q.checks, func(r *record.Row) bool { return slices.Contains(r.FeatureNames(), name) })
		}
	}
	q.checks = append(q.checks, func(r *record.Row) bool { return r.InPartition(q.filter.GetPartitions()) })
	for name, of := range map[string]func(*record.Row) []string{
		"wckeys": func(r *record.Row) []string { return []string{r.Job.GetSpec().GetWckey()} },
		"reason": func(r *record.Row) []string { return []string{r.Reason()} },
		"gid":    func(r *record.Row) []string { return []string{number(r.Job.GetOwner().GetGid()), r.Group()} },
	} {
		if v, ok := o.Get(name); ok && v.Text != "" {
			wanted := strings.Split(v.Text, ",")
			q.checks = append(q.checks, func(r *record.Row) bool {
				return slices.ContainsFunc(of(r), func(text string) bool { return slices.Contains(wanted, text) })
			})
		}
	}
	return nil
}

func (q *query) readNumbers(*session.Session) error {
	for name, of := range map[string]func(*record.Row) uint32{"ncpus": (*record.Row).CPUs, "nnodes": (*record.Row).Nodes} {
		if v, ok := q.options.Get(name); ok {
			low, high, err := value.NodeCount(v.Text)
			if err != nil {
				return fmt.Errorf("Invalid --%s specification: %s", name, v.Text)
			}
			q.checks = append(q.checks, func(r *record.Row) bool { return of(r) >= low && of(r) <= high })
		}
	}
	isRange := q.options.Has("timelimit-max")
	for name, good := range map[string]func(limit, bound int64) bool{
		"timelimit-min": func(limit, bound int64) bool { return limit == bound || (isRange && limit > bound) },
		"timelimit-max": func(limit, bound int64) bool { return limit <= bound },
	} {
		if v, ok := q.options.Get(name); ok {
			bound, err := value.TimeLimit(v.Text)
			if err != nil {
				return fmt.Errorf("Invalid --%s specification: %s", name, v.Text)
			}
			q.checks = append(q.checks, func(r *record.Row) bool {
				limit, limited := r.LimitSeconds()
				if !limited {
					limit = value.Unlimited
				}
				return good(limit, int64(bound))
			})
		}
	}
	return nil
}

// readTimes reads the window. Without --starttime it begins at midnight; for jobs that are named it has no beginning; for
// states it is the present.
func (q *query) readTimes(s *session.Session) error {
	now := s.Now()
	moment := func(name string) (time.Time, bool, error) {
		v, ok := q.options.Get(name)
		if !ok {
			return time.Time{}, false, nil
		}
		at, err := value.Moment(v.Text, now, false)
		if err != nil {
			return at, true, fmt.Errorf("Invalid time specification (pos=0): %s", v.Text)
		}
		return at, true, nil
	}
	from, fromGiven, err := moment("starttime")
	if err != nil {
		return err
	}
	to, toGiven, err := moment("endtime")
	if err != nil {
		return err
	}
	if v, ok := q.options.Get("state"); ok && v.Text != "" && !strings.EqualFold(v.Text, "all") {
		states, err := value.ParseStates(v.Text)
		if err != nil {
			return err
		}
		q.states = &states
	}
	switch {
	case fromGiven:
		q.from = from
	case q.named:
	case q.states != nil:
		q.from = now
	default:
		q.from = time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, now.Location())
	}
	if q.to = now; toGiven {
		q.to = to
	}
	if q.to.Before(q.from) {
		return fmt.Errorf("Start time (%s) requested is after end time (%s).", value.Stamp(q.from, ""), value.Stamp(q.to, ""))
	}
	if !q.from.IsZero() {
		q.filter.EndedSince = timestamppb.New(q.from)
	}
	if toGiven {
		q.filter.SubmittedBefore = timestamppb.New(q.to)
	}
	return nil
}

// inState reports whether a job was in one of the states within the window. A job is pending from its eligible time to its start, and
// running from then to its end. Without states, it must have been eligible before the window's end.
func (q *query) inState(r *record.Row) bool {
	status := r.Job.GetStatus()
	eligible, start, end := record.At(status.GetEligibleTime()), record.At(status.GetStartTime()), record.At(status.GetEndTime())
	if r.Pending() {
		start = time.Time{} // That of an earlier attempt.
	}
	isEligibleLater := q.options.Has("endtime") && eligible.Truncate(time.Second).After(q.to) && status.GetRestarts() == 0
	if !q.filtersStates() {
		return !isEligibleLater
	}
	overlaps := func(from, until time.Time) bool {
		return !from.Truncate(time.Second).After(q.to) && (until.IsZero() || until.After(q.from))
	}
	for state := range q.states.States {
		switch state {
		case apiv1.JobState_JOB_STATE_PENDING:
			if !isEligibleLater && overlaps(record.At(status.GetSubmitTime()), cmp.Or(start, end)) {
				return true
			}
		case apiv1.JobState_JOB_STATE_RUNNING:
			if status.GetState() == apiv1.JobState_JOB_STATE_CONFIGURING && !q.options.Has("endtime") || !start.IsZero() && overlaps(start, end) {
				return true
			}
		default:
			if status.GetState() == state && !end.After(q.to) {
				return true
			}
		}
	}
	return q.states.Completing && status.GetCompleting() || q.states.Suspended && value.StateOf(status) == value.Suspended
}

// lines asks for jobs and, unless only allocations are wanted, for their steps.
func (q *query) lines(ctx context.Context, s *session.Session, cluster session.Cluster) ([]*line, *record.View, error) {
	view := fetch.NewView(s, cluster)
	view.Raw = q.options.Has("noconvert")
	view.ExpandsPatterns = q.options.Has("expand-patterns")
	if q.named && len(q.filter.GetJobIds())+len(q.filter.GetElements()) == 0 {
		return nil, view, nil
	}
	// Attempts before the last one are asked for job by job.
	each := q.readsEarlier()
	listed := !each && !q.options.Has("allocations")
	var jobs []*apiv1.Job
	steps := map[uint32]*apiv1.GetJobResponse{}
	ids := q.filter.GetJobIds()
	for first := true; first || len(ids) > 0; first = false {
		n := min(len(ids), idsPerCall)
		q.filter.JobIds, ids = ids[:n], ids[n:]
		listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: q.filter, AllSteps: listed})
		if err != nil {
			return nil, nil, err
		}
		q.filter.Elements = nil
		view.Now = listing.Now
		jobs = append(jobs, listing.Jobs...)
		for _, step := range listing.Steps {
			detail := steps[step.GetJobId()]
			if detail == nil {
				detail = &apiv1.GetJobResponse{}
				steps[step.GetJobId()] = detail
			}
			detail.Steps = append(detail.Steps, step)
		}
	}
	if err := q.complete(ctx, cluster, view, jobs); err != nil {
		return nil, nil, err
	}
	var rows []*record.Row
	for _, job := range jobs {
		r := &record.Row{Job: job, View: view}
		if q.mayMatch(r) && !slices.ContainsFunc(q.checks, func(check func(*record.Row) bool) bool { return !check(r) }) {
			rows = append(rows, r)
		}
	}
	details := make([]*apiv1.GetJobResponse, len(rows))
	for i, r := range rows {
		details[i] = steps[r.Job.GetId()]
	}
	if err := q.details(ctx, cluster, rows, details, func(r *record.Row) bool { return each || isHeterogeneous(r) }); err != nil {
		return nil, nil, err
	}
	if each {
		var err error
		if q.hosts, err = nodeNames(ctx, cluster, details); err != nil {
			return nil, nil, err
		}
	}
	var lines []*line
	for i, r := range rows {
		lines = append(lines, q.splitComponents(r, details[i], q.expand(r, details[i]))...)
	}
	sortLines(lines)
	return lines, view, nil
}

// complete asks for what --qos and reservations need besides the jobs.
func (q *query) complete(ctx context.Context, cluster session.Cluster, view *record.View, jobs []*apiv1.Job) error {
	if list := q.options.Text("qos"); list != "" {
		names, err := fetch.Qos(ctx, cluster, list, nil)
		if err != nil {
			return err
		}
		q.checks = append(q.checks, func(r *record.Row) bool { return slices.Contains(names, r.Job.GetSpec().GetQos()) })
	}
	if q.options.Has("json") || slices.ContainsFunc(strings.Split(q.options.Text("format"), ","), showsReservation) {
		return fetch.Complete(ctx, cluster, view, jobs, nil)
	}
	return nil
}

// details asks for attempts and steps of the needed jobs that have had any.
func (q *query) details(ctx context.Context, cluster session.Cluster, rows []*record.Row, into []*apiv1.GetJobResponse, needed func(*record.Row) bool) error {
	var group sync.WaitGroup
	slots := make(chan struct{}, parallel)
	errs := make([]error, len(rows))
	for i, r := range rows {
		neverRan := r.Job.GetStatus().GetAttempt() == 0 && r.Pending()
		if neverRan || !needed(r) {
			continue
		}
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.Job.GetId()})
			if err != nil && connect.CodeOf(err) != connect.CodeNotFound { // it may have left the hot state meanwhile
				errs[i] = err
			}
			into[i] = answer
		})
	}
	group.Wait()
	return errors.Join(errs...)
}

// expand makes the lines of a job: earlier attempts if asked for, the allocation, and the steps of the last attempt.
func (q *query) expand(r *record.Row, detail *apiv1.GetJobResponse) []*line {
	var lines []*line
	add := func(l *line) {
		l.units, l.noconvert = q.units, q.options.Has("noconvert")
		if q.options.Has("truncate") {
			l.from, l.to = q.from, q.to
		}
		if l.Step == nil && q.options.Has("duplicates") {
			lines = append(lines, splitAtResizes(l, detail.GetAttempts())...)
		} else {
			lines = append(lines, l)
		}
	}
	only, some := q.which(r.Job)
	r.Some = some
	last := r.Job.GetStatus().GetAttempt()
	steps := func(job *apiv1.Job, attempt uint32) {
		if q.options.Has("allocations") {
			return
		}
		own := slices.Clone(detail.GetSteps())
		slices.SortStableFunc(own, func(a, b *apiv1.Step) int { return int(stepOrder(a) - stepOrder(b)) })
		for _, step := range own {
			if step.GetAttempt() == attempt && (only == nil || slices.Contains(only, step.GetId())) {
				add(&line{Row: &record.Row{Job: job, Step: step, View: r.View}, used: step.GetUsage()})
			}
		}
	}
	if only == nil {
		for _, l := range q.earlier(r, detail) {
			add(l)
			steps(l.Job, l.attempt.GetNumber())
		}
	}
	if !q.inState(r) {
		return lines
	}
	if q.endedWhileRequeued(r, detail) {
		r, last = withoutPlacement(r), 0
	}
	if only == nil {
		rows := []*record.Row{r}
		if q.options.Has("array") {
			rows = r.Each()
		}
		for _, r := range rows {
			add(&line{Row: r, used: together(detail.GetSteps(), last)})
		}
	}
	if !r.Pending() {
		steps(r.Job, last)
	}
	return lines
}

// stepOrder puts the batch script first.
func stepOrder(s *apiv1.Step) int64 {
	if s.GetId() == record.BatchStep {
		return -1
	}
	return int64(s.GetId())
}
