package scancel

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// longestRange bounds "FIRST-LAST", so that a typo does not ask for every job id; a row of docs/limits.md.
const longestRange = 100_000

// idsPerCall is how many ids one request may name.
const idsPerCall = 100_000

const operands = "[JOB_ID[.STEP_ID]...]"

// Table is the option table of scancel.
func Table() *option.Table {
	const none, required = option.None, option.Required
	return &option.Table{Options: []option.Option{
		{Long: "account", Short: 'A', Arity: required, Meta: "NAME", Help: "jobs of this account", Env: "SCANCEL_ACCOUNT"},
		{Long: "admin-comment", Arity: required, Meta: "TEXT", Help: "first set the AdminComment of the jobs; operators only"},
		{Long: "batch", Short: 'b', Arity: none, Help: "signal the batch shell only, unless --full is given", Env: "SCANCEL_BATCH"},
		{Long: "clusters", Short: 'M', Arity: required, Meta: "NAMES", Help: "must name this cluster, or all", Env: "SLURM_CLUSTERS"},
		{Long: "cron", Arity: none, Help: "also jobs of scrontab", Harmless: "there is no scrontab", Env: "SCANCEL_CRON"},
		{Long: "ctld", Arity: none, Help: "ask a controller", Harmless: "a controller is always asked", Env: "SCANCEL_CTLD"},
		{Long: "full", Short: 'f', Arity: none, Help: "signal the batch shell and all steps", Env: "SCANCEL_FULL"},
		{Long: "help", Arity: none, Help: "this text"},
		{Long: "hurry", Short: 'H', Arity: none, Help: "stage nothing out", Harmless: "nothing is ever staged out", Env: "SCANCEL_HURRY"},
		{Long: "interactive", Short: 'i', Arity: none, Help: "ask before each job", Env: "SCANCEL_INTERACTIVE"},
		{Long: "jobname", Same: "name", Arity: required, Meta: "NAME"},
		{Long: "me", Arity: none, Help: "jobs of the caller"},
		{Long: "name", Short: 'n', Arity: required, Meta: "NAME", Help: "jobs of this name", Env: "SCANCEL_NAME"},
		{Long: "nodelist", Short: 'w', Arity: required, Meta: "HOSTS", Help: "jobs on these nodes; a value with a slash names a file of them"},
		{Long: "partition", Short: 'p', Arity: required, Meta: "NAME", Help: "jobs of this partition", Env: "SCANCEL_PARTITION"},
		{Long: "qos", Short: 'q', Arity: required, Meta: "NAME", Help: "jobs with this QOS", Env: "SCANCEL_QOS"},
		{Long: "quiet", Short: 'Q', Arity: none, Help: "no messages"},
		{Long: "reservation", Short: 'R', Arity: required, Meta: "NAME", Help: "jobs that run in this reservation"},
		{Long: "sibling", Arity: required, Refused: "there is one cluster here, and no federation"},
		{Long: "signal", Short: 's', Arity: required, Meta: "SIGNAL", Help: "send this signal instead of ending the job"},
		{Long: "state", Short: 't', Arity: required, Meta: "STATE", Help: "jobs in this state (PENDING, RUNNING, SUSPENDED)", Env: "SCANCEL_STATE"},
		{Long: "usage", Arity: none, Help: "a short list of options"},
		{Long: "user", Short: 'u', Arity: required, Meta: "USER", Help: "jobs of this user", Env: "SCANCEL_USER"},
		{Long: "verbose", Short: 'v', Arity: none, Help: "say what is done", Env: "SCANCEL_VERBOSE"},
		{Long: "version", Short: 'V', Arity: none, Help: "the release of Slurm whose dialect is spoken"},
		{Long: "wckey", Arity: required, Meta: "KEY", Help: "jobs with this key", Env: "SCANCEL_WCKEY"},
	}}
}

// filterOptions are the options that select jobs.
var filterOptions = []string{"account", "name", "partition", "nodelist", "user", "me", "state", "qos", "wckey", "reservation"}

// target is a step that was named, with the words for its job.
type target struct {
	job  *fetch.Named
	name string
	step uint32
}

// request is what a command line asks for.
type request struct {
	options *option.Set
	filter  *apiv1.JobFilter
	named   fetch.Named
	steps   []target
	states  *value.StateFilter
	signal  uint32
	filters bool
	words   bool // there are operands: filters only choose among what they name
}

// Run is the command. It returns 0, also for ids that do not exist, or 1.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	o, words, err := table.Parse(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	if s.Texts(table, o, operands, "Ends or signals jobs and steps.") {
		return 0
	}
	env, err := table.Environment(s.Lookup)
	if err != nil {
		return s.Wrong(err)
	}
	r, err := parse(s, o.Over(env), words)
	if err != nil {
		return s.Wrong(err)
	}
	cluster, err := s.Cluster(ctx)
	if err != nil {
		s.Errorf("%s", s.Sentence(err))
		return 1
	}
	if !s.CheckCluster(r.options.Text("clusters"), cluster) {
		return 1
	}
	return r.send(ctx, s, cluster)
}

func parse(s *session.Session, o *option.Set, words []string) (*request, error) {
	r := &request{options: o, filter: &apiv1.JobFilter{}, words: len(words) > 0}
	if err := r.readFilters(s); err != nil {
		return nil, err
	}
	for _, word := range words {
		for _, item := range fetch.Split(word) {
			if err := r.readID(strings.TrimSpace(item)); err != nil {
				return nil, err
			}
		}
	}
	if o.Has("admin-comment") && len(r.steps) > 0 {
		return nil, errors.New("--admin-comment applies to jobs, not to steps; nothing was cancelled")
	}
	if v, ok := o.Get("signal"); ok {
		n, err := value.Signal(v.Text)
		if err != nil {
			return nil, fmt.Errorf("Unknown job signal: %s", v.Text)
		}
		r.signal = uint32(n)
	}
	if len(words) == 0 && !r.filters {
		return nil, errors.New("No job identification provided")
	}
	return r, nil
}

func (r *request) readFilters(s *session.Session) error {
	o := r.options
	if v, ok := o.Get("user"); ok {
		uids, err := s.UserIDs(v.Text)
		if err != nil {
			return err
		}
		r.filter.Uids = uids
	}
	if o.Has("me") {
		if o.Has("user") && !slices.Contains(r.filter.Uids, s.UID) {
			return errors.New("--me and --user name different users; nothing was cancelled")
		}
		r.filter.Uids = []uint32{s.UID}
	}
	if v, ok := o.Get("state"); ok {
		states, err := value.ParseStates(v.Text)
		if err != nil {
			return err
		}
		r.states = &states
	}
	for name, to := range map[string]*[]string{"account": &r.filter.Accounts, "name": &r.filter.Names, "partition": &r.filter.Partitions} {
		if v, ok := o.Get(name); ok {
			*to = strings.Split(v.Text, ",")
		}
	}
	r.filter.Accounts = value.WithLowerCase(r.filter.Accounts)
	if v, ok := o.Get("nodelist"); ok {
		hosts, err := submit.HostList(v.Text, submit.Caller{Dir: s.Dir, Remote: s.Remote != nil})
		if err != nil {
			return fmt.Errorf("Invalid node name specified: %w", err)
		}
		if len(hosts) == 0 {
			return errors.New("Invalid node name specified: the list is empty")
		}
		r.filter.Nodes = hosts
	}
	for _, name := range filterOptions {
		// An empty name is what a variable that is not set leaves behind.
		if v, ok := o.Get(name); ok && name != "me" && slices.Contains(strings.Split(v.Text, ","), "") {
			return fmt.Errorf("--%s has an empty name; nothing was cancelled", name)
		}
		r.filters = r.filters || o.Has(name)
	}
	return nil
}

// readID reads "7", "7.0", "7+1.0", "7.batch", "7-9" or "[7-9]".
func (r *request) readID(word string) error {
	if word == "" {
		return nil
	}
	bare := strings.TrimSuffix(strings.TrimPrefix(word, "["), "]")
	if first, last, ranged := strings.Cut(bare, "-"); ranged && !strings.Contains(word, "_") {
		from, err1 := strconv.ParseUint(first, 10, 32)
		to, err2 := strconv.ParseUint(last, 10, 32)
		if err1 != nil || err2 != nil || from == 0 || to < from || to-from >= longestRange {
			return fmt.Errorf("Invalid job id %s", word)
		}
		for id := from; id <= to; id++ {
			r.filter.JobIds = append(r.filter.JobIds, uint32(id))
		}
		return nil
	}
	head, tail, dotted := strings.Cut(word, ".")
	if !dotted {
		if r.named.Add(head) != nil {
			return fmt.Errorf("Invalid job id %s", word)
		}
		r.filter.JobIds, r.filter.Elements = append(r.filter.JobIds, r.named.IDs...), append(r.filter.Elements, r.named.Elements...)
		r.named.IDs, r.named.Elements = nil, nil
		return nil
	}
	job := &fetch.Named{}
	if job.Add(head) != nil {
		return fmt.Errorf("Invalid job id %s", word)
	}
	_, step, _, err := fetch.Step("1." + tail)
	if err != nil {
		return fmt.Errorf("Invalid job id %s", word)
	}
	if job.Count == 0 {
		return fmt.Errorf("Invalid job id %s", word)
	}
	r.steps = append(r.steps, target{job, head, step})
	return nil
}

// send cancels the steps, then the jobs.
func (r *request) send(ctx context.Context, s *session.Session, cluster session.Cluster) int {
	code := 0
	failed := func(err error) {
		s.Errorf("%s", s.Sentence(err))
		code = 1
	}
	for _, step := range r.steps {
		filter, err := r.jobOf(ctx, s, cluster, step)
		if err != nil {
			failed(err)
		} else if filter != nil && (!r.options.Has("interactive") || r.ask(s, fmt.Sprintf("Cancel step_id=%s.%s", step.name, record.StepName(step.step)))) {
			code = max(code, r.call(ctx, s, cluster, filter, &step.step))
		}
	}
	for _, id := range slices.Sorted(maps.Keys(r.named.Components)) {
		if err := r.addWhole(ctx, cluster, id); err != nil {
			failed(err)
		}
	}
	if r.nobody() && r.words {
		return code
	}
	if !r.chooses() {
		r.filter.Active = r.nobody()
		return max(code, r.call(ctx, s, cluster, r.filter, nil))
	}
	jobs, err := r.choose(ctx, s, cluster)
	if err != nil {
		failed(err)
	}
	named := &fetch.Named{IDs: r.filter.GetJobIds(), Elements: r.filter.GetElements()}
	if err := r.setAdminComment(ctx, s, cluster, named, jobs); err != nil {
		s.Errorf("--admin-comment failed, so nothing was cancelled: %s", s.Sentence(err))
		return 1
	}
	for some := range slices.Chunk(jobs, idsPerCall) {
		code = max(code, r.call(ctx, s, cluster, named.Choose(some), nil))
	}
	return code
}

// jobOf names the job of a step; nil if the filters leave it out.
func (r *request) jobOf(ctx context.Context, s *session.Session, cluster session.Cluster, step target) (*apiv1.JobFilter, error) {
	if step.job.Components != nil {
		if _, err := fetch.OwnID(ctx, s, step.name+"."+record.StepName(step.step)); err != nil {
			return nil, err
		}
	}
	own := &apiv1.JobFilter{JobIds: step.job.Listed(), Elements: step.job.Elements}
	if !r.filters {
		return own, nil
	}
	filter := proto.CloneOf(r.filter)
	filter.JobIds, filter.Elements = own.JobIds, own.Elements
	jobs, err := r.passing(ctx, cluster, filter)
	switch {
	case len(own.Elements) > 0 && len(jobs) > 0:
		return step.job.Choose(jobs), nil
	case slices.ContainsFunc(jobs, func(j *apiv1.Job) bool { return slices.Contains(own.JobIds, j.GetId()) }):
		return own, nil
	}
	return nil, err
}

// addWhole names a heterogeneous job of which all components were named, as squeue lists them. Fewer can't be ended.
func (r *request) addWhole(ctx context.Context, cluster session.Cluster, id uint32) error {
	listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{JobIds: []uint32{id}, Active: true}, Brief: true})
	if err != nil || len(listing.Jobs) == 0 || !r.named.Has(listing.Jobs[0]) || slices.Contains(r.filter.JobIds, id) {
		return err
	}
	for i := range listing.Jobs[0].GetSpec().GetResources().GetComponents() {
		if !slices.Contains(r.named.Components[id], uint32(i)) {
			return fmt.Errorf("the components of job %d end together: name the job, or all of them", id)
		}
	}
	r.filter.JobIds = append(r.filter.JobIds, id)
	return nil
}

// nobody tells whether no job was named by its id.
func (r *request) nobody() bool { return len(r.filter.GetJobIds())+len(r.filter.GetElements()) == 0 }

// chooses tells whether jobs must be listed before: to ask, to comment, or for filters that the API does not have, or takes more widely.
func (r *request) chooses() bool {
	return slices.ContainsFunc([]string{"interactive", "admin-comment", "qos", "wckey", "reservation", "state", "partition", "nodelist"}, r.options.Has)
}

// choose returns the jobs that are meant. Filters alone mean the caller's own unless that is an operator, as in the API.
func (r *request) choose(ctx context.Context, s *session.Session, cluster session.Cluster) ([]*apiv1.Job, error) {
	if r.nobody() && len(r.filter.Uids) == 0 {
		if all, err := operator(ctx, s, cluster); err != nil {
			return nil, err
		} else if !all {
			r.filter.Uids = []uint32{s.UID}
		}
	}
	jobs, err := r.passing(ctx, cluster, r.filter)
	if r.options.Has("interactive") { // Nothing is left to ask about a job that is ending for good.
		jobs = slices.DeleteFunc(jobs, func(job *apiv1.Job) bool { return value.Ended(value.BaseState(job.GetStatus())) })
	}
	if err == nil && len(jobs) == 0 {
		r.reportNoMatch(s)
	}
	return slices.DeleteFunc(jobs, func(job *apiv1.Job) bool {
		return r.options.Has("interactive") &&
			!r.ask(s, fmt.Sprintf("Cancel job_id=%d name=%s partition=%s", job.GetId(), job.GetSpec().GetName(), job.GetStatus().GetPartition()))
	}), err
}

// operator tells whether the cluster would let the caller end jobs of others.
func operator(ctx context.Context, s *session.Session, cluster session.Cluster) (bool, error) {
	if s.Remote != nil {
		return s.Remote.Caller.Role >= apiv1.Role_ROLE_OPERATOR, nil
	}
	if s.UID == 0 {
		return true, nil
	}
	settings, err := fetch.Settings(ctx, cluster, nil)
	if err != nil {
		return false, err
	}
	answer, err := cluster.Accounts().ListAccounts(ctx, &apiv1.ListAccountsRequest{})
	return slices.Contains(settings.GetOperatorUids(), s.UID) || slices.ContainsFunc(answer.GetUsers(), func(u *apiv1.User) bool {
		return u.GetAdminLevel() == apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR && u.GetName() == s.UserName(s.UID)
	}), err
}

// passing lists the jobs of a filter that have not ended and pass the other options too.
func (r *request) passing(ctx context.Context, cluster session.Cluster, filter *apiv1.JobFilter) ([]*apiv1.Job, error) {
	o, view := r.options, &record.View{}
	filter.Active = true
	listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: filter, Brief: true})
	if err == nil && o.Has("reservation") {
		err = fetch.Complete(ctx, cluster, view, listing.Jobs, nil)
	}
	if err != nil {
		return nil, err
	}
	nodes := record.NewNodeSet(filter.GetNodes())
	return slices.DeleteFunc(listing.Jobs, func(job *apiv1.Job) bool {
		row := &record.Row{Job: job, View: view}
		return !row.InPartition(filter.GetPartitions()) || !row.OnNodes(nodes) ||
			len(filter.GetNodes()) > 0 && row.Pending() || // it is leaving them, to begin again elsewhere
			o.Has("qos") && !row.HasQos(o.Text("qos")) ||
			o.Has("reservation") && !row.InReservation(strings.Split(o.Text("reservation"), ",")) ||
			o.Has("wckey") && o.Text("wckey") != job.GetSpec().GetWckey() ||
			r.states != nil && !r.states.Match(job.GetStatus())
	}), nil
}

// ask asks a question on the terminal; anything but "y" is no.
func (r *request) ask(s *session.Session, question string) bool {
	fmt.Fprintf(s.Stdout, "%s [y/n]? ", question)
	reader, ok := s.Stdin.(*bufio.Reader)
	if !ok {
		reader = bufio.NewReader(s.Stdin)
		s.Stdin = reader // what it has read ahead belongs to the next question
	}
	answer, err := reader.ReadString('\n')
	answer = strings.ToLower(strings.TrimSpace(answer))
	return (err == nil || answer != "") && strings.HasPrefix(answer, "y")
}

// call makes one request and says what was refused.
func (r *request) call(ctx context.Context, s *session.Session, cluster session.Cluster, filter *apiv1.JobFilter, step *uint32) int {
	verbose, quiet := r.options.Has("verbose"), r.options.Has("quiet")
	if verbose {
		for _, id := range filter.GetJobIds() {
			if r.signal != 0 && r.options.Has("batch") {
				s.Line("Signal %d to batch job %d", r.signal, id)
			} else if r.signal != 0 {
				s.Line("Signal %d to job %d", r.signal, id)
			} else {
				s.Line("Terminating job %d", id)
			}
		}
	}
	answer, err := cluster.Jobs().CancelJobs(ctx, &apiv1.CancelJobsRequest{
		RequestId: s.RequestID(), Filter: filter, Signal: r.signal, Step: step,
		// Without a signal the whole job ends, whoever is told first.
		BatchOnly: r.signal != 0 && r.options.Has("batch") && !r.options.Has("full"), Full: r.signal != 0 && r.options.Has("full"),
	})
	if err != nil {
		if !quiet {
			submit.Explain(s, "Kill job error", err)
		}
		return 1
	}
	if len(answer.GetJobIds())+len(answer.GetRefusals()) == 0 {
		r.reportNoMatch(s)
	}
	code := 0
	for _, refusal := range answer.GetRefusals() {
		gone := harmless[refusal.GetReason()]
		if !gone {
			code = 1
		}
		// A step that its job does not have is said, as by Slurm, but is no failure either.
		noStep := step != nil && refusal.GetReason() == "STEP_UNKNOWN"
		if noStep && !quiet {
			s.Errorf("Kill job error on job step id %s: %s", strings.TrimPrefix(refusal.GetSubject(), "step "), submit.Summary(refusal))
		} else if !quiet && (!gone || verbose) {
			s.Errorf("Kill job error on %s: %s", strings.Replace(refusal.GetSubject(), "job ", "job id ", 1), submit.Summary(refusal))
		}
	}
	return code
}

// reportNoMatch says that nothing was selected, if --verbose or --interactive makes the caller expect an answer.
func (r *request) reportNoMatch(s *session.Session) {
	expectsAnswer := r.options.Has("verbose") || r.options.Has("interactive")
	if !expectsAnswer || r.options.Has("quiet") {
		return
	}
	var filters []string
	for _, name := range filterOptions {
		if v, ok := r.options.Get(name); ok {
			filters = append(filters, strings.TrimSuffix(name+"="+v.Text, "="))
		}
	}
	if len(filters) == 0 {
		s.Errorf("Kill job error: Job/step already completing or completed, or unknown; nothing was cancelled")
		return
	}
	s.Errorf("No active jobs match ALL job filters, including: %s", strings.Join(filters, " "))
}

// harmless are refusals of jobs that are gone: cancelling them has nothing to do.
var harmless = map[string]bool{"JOB_UNKNOWN": true, "JOB_ENDED": true, "STEP_UNKNOWN": true, "STEP_ENDED": true, "ATTEMPT_ENDED": true}
