package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/parts/submit"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/suspension"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
	"github.com/muster-hpc/muster/sched/control/internal/prospect"
)

const (
	// remediesFor bounds the time for trying remedies, because questions are answered one at a time. A plan of the largest cluster takes 0.1 s.
	remediesFor = 2 * time.Second
	// jobsNamed and delaysNamed bound the lists in an answer.
	jobsNamed, delaysNamed = 100, 100
)

// told is what the last pass promised.
type told struct {
	at       time.Time
	promises []sched.Reservation
	// awaited, sawWholeQueue and swaps make up the demand on pools.
	awaited       map[uint32]time.Time
	sawWholeQueue bool
	swaps         [][]sched.NodeID
}

// AskPlan answers a question about the plan. Questions never stop the planner: they are looked into on a view of their own.
func (c *Control) AskPlan(ctx context.Context, q *peerv1.AskPlanRequest) (answer *peerv1.AskPlanResponse, err error) {
	if c.catch("questions", func() { answer, err = c.answerQuestion(ctx, q) }) {
		return nil, &RefusedError{refuseAfterPanic("answering this question")}
	}
	return answer, err
}

func (c *Control) answerQuestion(ctx context.Context, q *peerv1.AskPlanRequest) (*peerv1.AskPlanResponse, error) {
	r, err := c.current()
	if err != nil {
		return nil, err
	}
	if question := q.GetStarts(); question != nil {
		return &peerv1.AskPlanResponse{Answer: &peerv1.AskPlanResponse_Starts{Starts: r.starts(question)}}, nil
	}
	select {
	case r.asking <- struct{}{}:
		defer func() { <-r.asking }()
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-r.ctx.Done():
		return nil, ErrNotLeading
	}
	a := r.lookAround(ctx)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	switch question := q.Question.(type) {
	case *peerv1.AskPlanRequest_Explain:
		answer, err := a.explain(question.Explain)
		if err == nil {
			answer.Restart = prospect.CheckRestart(a.v, a.v.Job(question.Explain.JobId), a.now)
		}
		return &peerv1.AskPlanResponse{Answer: &peerv1.AskPlanResponse_Explain{Explain: answer}}, err
	case *peerv1.AskPlanRequest_Try:
		return &peerv1.AskPlanResponse{Answer: &peerv1.AskPlanResponse_Try{Try: a.try(question.Try, q.Principal)}}, nil
	case *peerv1.AskPlanRequest_Drain:
		answer, err := a.drain(question.Drain)
		return &peerv1.AskPlanResponse{Answer: &peerv1.AskPlanResponse_Drain{Drain: answer}}, err
	default:
		return nil, &RefusedError{Detail: &apiv1.ErrorDetail{Reason: "MALFORMED", Subject: "question",
			Sentence: "this controller does not support the scheduler query: upgrade it"}}
	}
}

// starts says when jobs are expected to begin.
func (r *leaderTerm) starts(q *apiv1.ListStartsRequest) *apiv1.ListStartsResponse {
	last := r.told.Load()
	if last == nil {
		return &apiv1.ListStartsResponse{}
	}
	v := r.cfg.Replica.View()
	answer := &apiv1.ListStartsResponse{PlannedAt: stamp(last.at)}
	promises := slices.Clone(last.promises)
	slices.SortFunc(promises, func(a, b sched.Reservation) int {
		return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.Job, b.Job))
	})
	for _, p := range promises {
		if p.Further || len(q.JobIds) > 0 && !slices.Contains(q.JobIds, uint32(p.Job)) {
			continue
		}
		if job := v.Job(uint32(p.Job)); job != nil && job.Status.State == apiv1.JobState_JOB_STATE_PENDING {
			answer.Starts = append(answer.Starts, expectedStart(v, job.Id, p.Start, p.Partition, p.Nodes))
		}
	}
	return answer
}

func expectedStart(v *fsm.View, job uint32, start sched.Time, partition string, nodes []sched.NodeID) *apiv1.ExpectedStart {
	e := &apiv1.ExpectedStart{JobId: job, Partition: partition, NodeList: foldNodes(v, nodes)}
	if start != sched.Never && !tooLate(v.Job(job), start) {
		e.StartTime = moment(start)
	}
	return e
}

// tooLate tells whether a job that waits is ended for its deadline before a time.
func tooLate(job *apiv1.Job, start sched.Time) bool {
	by, has := state.StartBy(job)
	return has && start != sched.Never && int64(start/1000) > by
}

// outlook is what a user should know of a forecast besides its time and place, to follow on a sentence.
func outlook(job *apiv1.Job, f sched.Forecast) string {
	switch {
	case tooLate(job, f.Start):
		return fmt.Sprintf("; nodes are expected at %s, too late for its deadline: it will not start unless other jobs finish early",
			f.Start.Stamp())
	case f.Room == sched.Never:
		return "; resources become free only after jobs with no known end time"
	case f.Room != 0:
		return fmt.Sprintf("; resources will be free by %s", f.Room.Stamp())
	case len(f.Victims) == 1:
		return fmt.Sprintf("; job %d will be preempted for it", f.Victims[0])
	case len(f.Victims) > 1:
		return fmt.Sprintf("; job %d and %d more will be preempted for it", f.Victims[0], len(f.Victims)-1)
	}
	return ""
}

func moment(t sched.Time) *timestamppb.Timestamp { return timestamppb.New(time.UnixMilli(int64(t))) }

func foldNodes(v *fsm.View, nodes []sched.NodeID) string {
	names := make([]string, 0, len(nodes))
	for _, id := range nodes {
		if n := v.Node(uint32(id)); n != nil {
			names = append(names, n.Spec.Name)
		}
	}
	slices.SortFunc(names, sched.CompareNames)
	return notation.Fold(names)
}

// around is the present state as a question finds it, with a planner's view of its own.
type around struct {
	r   *leaderTerm
	ctx context.Context
	v   *fsm.View
	m   *mirror.Mirror
	now sched.Time
}

func (r *leaderTerm) lookAround(ctx context.Context) *around {
	a := &around{r: r, ctx: ctx, v: r.cfg.Replica.View(), m: &mirror.Mirror{LeavesOut: r.setAside.has}}
	a.now = sched.Time(now(a.v).UnixMilli())
	for a.m.Follow(a.v); a.m.IsReading() && ctx.Err() == nil; {
		a.m.ReadOn(a.v)
	}
	a.m.FollowTime(a.v, a.now)
	if memory := r.memory(ctx); memory != nil {
		a.m.View().Recall(memory)
	}
	for node := range r.unavailableNodes() {
		a.m.View().SetSuspect(sched.NodeID(node), true)
	}
	return a
}

// memory asks the planner between two passes for what it promised; nil if it does not answer any more.
func (r *leaderTerm) memory(ctx context.Context) *sched.Memory {
	answer := make(chan *sched.Memory, 1)
	select {
	case r.remember <- answer:
		return <-answer
	case <-ctx.Done():
	case <-r.ctx.Done():
	}
	return nil
}

// explain says why a job waits, and what would help.
func (a *around) explain(q *apiv1.ExplainJobRequest) (*apiv1.ExplainJobResponse, error) {
	job := a.v.Job(q.JobId)
	if job == nil {
		return nil, &RefusedError{Detail: &apiv1.ErrorDetail{Reason: "JOB_UNKNOWN", Subject: fmt.Sprintf("job %d", q.JobId),
			Sentence: fmt.Sprintf("job %d does not exist", q.JobId)}}
	}
	if needed := job.Status.Intervention; needed != nil && !a.waitsForNodes(job) && !mirror.IsSetAside(job) {
		return &apiv1.ExplainJobResponse{Sentence: needed.Message, Reason: job.Status.Reason}, nil
	}
	if last := a.v.Attempt(job.Id, job.Status.Attempt); job.Status.Completing && len(last.GetUnaccounted()) > 0 {
		return &apiv1.ExplainJobResponse{Sentence: describeCleanup(a.v, last), Reason: job.Status.Reason}, nil
	}
	if suspension.Holds(job.Status.Suspension) {
		return &apiv1.ExplainJobResponse{Sentence: "it is " + job.Status.Sentence}, nil
	}
	if job.Status.State == apiv1.JobState_JOB_STATE_CONFIGURING {
		return &apiv1.ExplainJobResponse{Sentence: a.r.describePreparation(a.v, job)}, nil
	}
	if job.Status.State != apiv1.JobState_JOB_STATE_PENDING {
		return &apiv1.ExplainJobResponse{Sentence: "it is not pending: it is " + stateWord(job), Reason: job.Status.Reason}, nil
	}
	if mirror.IsSetAside(job) || a.r.setAside.has(job) {
		return &apiv1.ExplainJobResponse{Sentence: "it is " + setAsideMessage, Reason: apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN}, nil
	}
	switch s := job.Status; s.Reason { // The planner knows only that it may not start.
	case apiv1.WaitReason_WAIT_REASON_DEPENDENCY:
		return &apiv1.ExplainJobResponse{Sentence: "it waits for " + s.Dependency + describeBlockers(a.v, job), Reason: s.Reason}, nil
	case apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED:
		text := fmt.Sprintf("its dependency can never be satisfied (%s): requeue that job, cancel this one, or change the dependency", s.Dependency)
		if strings.Contains(s.Dependency, "aftercorr") {
			text += "; aftercorr also fails if that array has no element of this index"
		}
		if strings.Contains(s.Dependency, "aftereval") {
			text += "; aftereval also fails if no evaluation has completed: see muster checkpoint list, and requeue one"
		}
		return &apiv1.ExplainJobResponse{Reason: s.Reason, Sentence: text}, nil
	}
	id, view, limits := sched.JobID(job.Id), a.m.View(), a.r.c.limits
	f, d := view.Forecast(a.now, limits, id)
	answer := &apiv1.ExplainJobResponse{Ahead: uint32(view.Before(id)), Reason: mirror.WaitReason(f.Reason.Code), Sentence: f.Reason.Sentence}
	if answer.Sentence == "" && job.Status.Reason == answer.Reason {
		answer.Sentence = job.Status.Sentence
	}
	last := a.v.Attempt(job.Id, job.Status.Attempt).GetDiagnosis()
	if last.GetDelayS() > 0 && answer.Reason == apiv1.WaitReason_WAIT_REASON_CLEANING {
		answer.Sentence = "it pauses between restarts: " + last.ActionMessage
	}
	answer.Expected = expectedStart(a.v, job.Id, f.Start, f.Partition, f.Nodes)
	if f.Start == a.now {
		answer.Sentence = "it is about to start"
		return answer, nil
	}
	if !helps[f.Reason.Code] && f.Reason.Code != sched.InReservation {
		return answer, nil // It does not wait for nodes.
	}
	answer.Sentence = cmp.Or(job.Status.Intervention.GetMessage(), answer.Sentence)
	obstacles := view.Obstacles(a.now, id, d.ExpectedStarts())
	for _, o := range slices.Concat(obstacles, a.avoided(job, obstacles), a.avoidedByOwner(job, obstacles)) {
		answer.Groups = append(answer.Groups, a.group(&o))
	}
	until := time.Now().Add(remediesFor)
	remedies := view.Remedies(a.now, limits, id, f.Start, a.elsewhere(job), func() bool { return a.ctx.Err() == nil && time.Now().Before(until) })
	answer.Sentence = strings.TrimPrefix(answer.Sentence+outlook(job, f)+a.overBudget(job, f), "; ")
	for _, r := range remedies {
		if strings.Contains(r.Sentence, "--exclude") && len(job.Spec.Resources.GetExclude()) == 0 {
			r.Sentence = "the nodes that it avoids after failures there" // The planner takes those for excluded ones.
		}
		answer.Remedies = append(answer.Remedies, &apiv1.Remedy{Sentence: r.Sentence, Options: r.Options, StartTime: moment(r.Start)})
	}
	return answer, nil
}

// waitsForNodes reports whether the planner has more to say about a job than its intervention does.
func (a *around) waitsForNodes(job *apiv1.Job) bool {
	s := job.Status
	isPastPause := s.State == apiv1.JobState_JOB_STATE_PENDING && mirror.Time(s.NotBefore) <= a.now
	kind := s.Intervention.GetKind()
	if kind == apiv1.Intervention_KIND_CANNOT_RESTART {
		return isPastPause && s.Held == 0 && s.Dependency == "" && s.Reason != apiv1.WaitReason_WAIT_REASON_RESERVATION_DELETED
	}
	return kind == apiv1.Intervention_KIND_TOO_FEW_NODES || kind == apiv1.Intervention_KIND_FAILING_STARTS && isPastPause
}

// avoided returns a job's suspects as an obstacle, except those that the planner has listed because the job may have them back.
func (a *around) avoided(job *apiv1.Job, listed []sched.Obstacle) []sched.Obstacle {
	found := sched.Obstacle{Sentence: "avoided, because the job kept failing there first; an operator's `muster nodes resume` ends that", Free: sched.Never}
	for _, suspect := range job.Status.AvoidedNodes {
		for _, n := range pools.NodesOfSuspect(a.v, suspect) {
			isListed := func(o sched.Obstacle) bool { return slices.Contains(o.Nodes, sched.NodeID(n.Number)) }
			if !isListed(found) && !slices.ContainsFunc(listed, isListed) {
				found.Nodes = append(found.Nodes, sched.NodeID(n.Number))
			}
		}
	}
	if len(found.Nodes) == 0 {
		return nil
	}
	return []sched.Obstacle{found}
}

// avoidedByOwner returns the nodes on which the owner's jobs have shown errors lately, unless the planner has listed them.
func (a *around) avoidedByOwner(job *apiv1.Job, listed []sched.Obstacle) (found []sched.Obstacle) {
	const why = "avoided, because the output of a job of this user has shown an error of the node; an operator's `muster nodes resume` ends that"
	if job.Status.Restarts > 0 || job.Status.Completing {
		return nil
	}
	for number := range a.v.PartitionNodes(job.Status.Partition).All() {
		id := sched.NodeID(number)
		isListed := func(o sched.Obstacle) bool { return slices.Contains(o.Nodes, id) }
		for _, f := range a.v.Node(number).GetFaults() {
			until := mirror.Time(f.AvoidUntil)
			if until > a.now && f.GetAvoidingUid() == job.Owner.GetUid() && !slices.ContainsFunc(listed, isListed) {
				found = append(found, sched.Obstacle{Sentence: why, Free: until, Nodes: []sched.NodeID{id}})
			}
		}
	}
	return found
}

func describeCleanup(v *fsm.View, a *apiv1.Attempt) string {
	if search := a.PairSearch; search.GetRound() > 0 {
		return fmt.Sprintf("attempt %d hung, and its nodes are being tested in pairs to find the cause: round %d waits for %d of them",
			a.Number, search.Round, len(search.Unanswered))
	}
	nodes := make([]sched.NodeID, len(a.Unaccounted))
	for i, number := range a.Unaccounted {
		nodes[i] = sched.NodeID(number)
	}
	awaited := "confirm that its tasks have ended"
	if a.Diagnosis.GetDeadline() != nil {
		awaited += ", and to run their failure checks"
	}
	return fmt.Sprintf("attempt %d has ended, and waits for %s to %s", a.Number, foldNodes(v, nodes), awaited)
}

// overBudget says so, to follow on a sentence, if only its budget keeps others from making way for a job.
func (a *around) overBudget(job *apiv1.Job, f sched.Forecast) string {
	if len(f.Victims) > 0 || !a.m.Rules().Any() {
		return ""
	}
	rich := a.m.TrialJob(a.v, job)
	rich.PreemptS, rich.Kind = sched.NoLimit, rich.Kind+" " // A class of its own: for the job's, victims were just looked for.
	if len(a.m.View().Try(a.now, a.r.c.limits, rich).Victims) == 0 {
		return ""
	}
	return fmt.Sprintf("; no job is preempted, because the cost exceeds its remaining preemption budget: %.1f of %d GPU-hours (preempt_budget_gpu_hours)",
		float64(a.m.Rules().Left(job))/3600, a.v.Settings().GetPreemptBudgetGpuHours())
}

// helps has the reasons against which another request may help.
var helps = map[sched.Code]bool{
	sched.Resources: true, sched.Priority: true, sched.NodeNotAvail: true, sched.PartitionDown: true, sched.PartitionNodeLimit: true,
	sched.PartitionTimeLimit: true, sched.BadConstraints: true, sched.AssociationLimit: true, sched.QosLimit: true, sched.Licenses: true,
	sched.NodesStarting: true, sched.PoolUnavailable: true,
}

func stateWord(job *apiv1.Job) string {
	return notation.EnumName(job.Status.State)
}

func (a *around) group(o *sched.Obstacle) *apiv1.MissingNodes {
	g := &apiv1.MissingNodes{NodeList: foldNodes(a.v, o.Nodes), Count: uint32(len(o.Nodes)), Sentence: o.Sentence}
	for _, job := range o.Jobs[:min(len(o.Jobs), jobsNamed)] {
		g.JobIds = append(g.JobIds, uint32(job))
	}
	if o.Free != sched.Never && (o.Free > a.now || o.Sentence == "") {
		g.FreeTime = moment(o.Free)
	}
	return g
}

// elsewhere returns the other partitions in which a job would be taken.
func (a *around) elsewhere(job *apiv1.Job) []string {
	var names []string
	owner := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: job.Owner.Uid, Gid: job.Owner.Gid, Name: job.Owner.User}
	for _, p := range a.v.Configuration().GetPartitions() {
		if p.Name == job.Status.Partition || slices.Contains(job.Spec.Partitions, p.Name) {
			continue
		}
		spec := proto.CloneOf(job.Spec)
		spec.Partitions = []string{p.Name}
		spec.Priority, spec.SiteFactor, spec.AdminComment = 0, 0, "" // an operator's, which the owner could not submit
		if refusal, _ := admission.ValidateSpec(a.v, spec, owner); refusal == nil {
			names = append(names, p.Name)
		}
	}
	return names
}

// try says when and where a job would begin that is submitted now. That it would be taken was looked at.
func (a *around) try(q *apiv1.TryJobRequest, who *apiv1.Principal) *apiv1.TryJobResponse {
	job := submit.Draft(a.v, q.Spec, who)
	if job == nil {
		return &apiv1.TryJobResponse{Sentence: "its partition no longer exists"}
	}
	waiting := a.m.TrialJob(a.v, job)
	begin := waiting.BeginAt // Nothing is planned for a job before that.
	waiting.BeginAt = 0
	f := a.m.View().Try(a.now, a.r.c.limits, waiting)
	answer := &apiv1.TryJobResponse{Sentence: f.Reason.Sentence}
	if f.Start == sched.Never && (f.Reason.Code == sched.Priority || f.Reason.Code == sched.Resources) {
		// The plan does not reach so far. As if it were the next: no earlier than that.
		waiting.Ahead, waiting.Priority = true, ^uint32(0)
		f = a.m.View().Try(a.now, a.r.c.limits, waiting)
		answer.Sentence = "it is beyond the backfill depth, so this is its earliest possible start"
	}
	f.Start = max(f.Start, begin)
	if answer.Sentence = strings.TrimPrefix(answer.Sentence+outlook(job, f), "; "); tooLate(job, f.Start) {
		f.Start = sched.Never
	}
	answer.Expected = expectedStart(a.v, job.Id, f.Start, f.Partition, f.Nodes)
	answer.NumNodes, answer.NumCpus = uint32(len(f.Nodes)), f.CPUs
	return answer
}
