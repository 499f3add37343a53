package sacct

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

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
	if err := document.ChooseParser(s, o); err != nil {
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
		hosts, err := value.Hosts(v.Text)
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
	q.checks = append(q.checks, func(r *record.Row) bool { return r.InPartition(q.filter.GetPartitions()) && r.HasQos(o.Text("qos")) })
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
	isEligibleLater := status.GetRestarts() == 0 && (eligible.Truncate(time.Second).After(q.to) || r.Pending() && eligible.IsZero())
	hasEndedBefore := q.options.Has("starttime") && !end.IsZero() && end.Before(q.from)
	if !q.filtersStates() {
		return !hasEndedBefore && (q.named || !isEligibleLater)
	}
	last := q.to
	if q.options.Has("starttime") && !q.options.Has("endtime") && !q.named { // The question is what waited or ran at that moment.
		last = q.from
	}
	overlaps := func(from, until time.Time) bool {
		return !from.Truncate(time.Second).After(last) && (until.IsZero() || until.Truncate(time.Second).After(q.from))
	}
	for state := range q.states.States {
		switch state {
		case apiv1.JobState_JOB_STATE_PENDING:
			wasNeverEligible := status.GetRestarts() == 0 && eligible.IsZero() && start.IsZero()
			if !isEligibleLater && !wasNeverEligible && overlaps(record.At(status.GetSubmitTime()), cmp.Or(start, end)) {
				return true
			}
		case apiv1.JobState_JOB_STATE_RUNNING:
			if status.GetState() == apiv1.JobState_JOB_STATE_CONFIGURING && !q.options.Has("endtime") || !start.IsZero() && overlaps(start, end) {
				return true
			}
		default:
			if status.GetState() == state && !hasEndedBefore && !end.Truncate(time.Second).After(q.to) {
				return true
			}
		}
	}
	return q.states.Completing && status.GetCompleting() || q.states.Suspended && value.StateOf(status) == value.Suspended
}
