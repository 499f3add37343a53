package desired

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	"github.com/muster-hpc/muster/fsm/parts/submit"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/suspension"
)

// desiredView is the part of a view that a node's orders are made of.
type desiredView interface {
	Job(id uint32) *apiv1.Job
	Node(number uint32) *apiv1.Node
	NodeByName(name string) *apiv1.Node
	Attempt(job, n uint32) *apiv1.Attempt
	NodeAttempts(number uint32) iter.Seq[*apiv1.Attempt]
	AttemptSteps(job, attempt uint32) iter.Seq[*apiv1.Step]
	Unconcluded(job uint32) iter.Seq[*apiv1.Attempt]
	Ledger(job uint32) []*apiv1.Checkpoint
	Settings() *apiv1.Settings
	Level() uint32
	StateTime() time.Time
}

// Attempts returns everything that a node shall do: one order for each attempt that is not accounted for there. It is a
// pure function of the view and the number: known only saves work.
func Attempts(view *fsm.View, number uint32, known *Gangs) []*nodev1.DesiredAttempt {
	return desired(view, number, known)
}

// desired also takes the partial views of tests. Only an *fsm.View gets all of retention's checks.
func desired(view desiredView, number uint32, known *Gangs) []*nodev1.DesiredAttempt {
	var orders []*nodev1.DesiredAttempt
	for attempt := range view.NodeAttempts(number) {
		job := view.Job(attempt.JobId)
		if job == nil {
			continue // an attempt is never without its job; an order without one would say nothing
		}
		for _, left := range attempt.Leftovers {
			if left.Node == number {
				orders = append(orders, leftover(view, job, attempt, left))
			}
		}
		if !known.contains(attempt.Unaccounted, number) || isVacant(attempt, number) {
			continue
		}
		gang := known.of(view, attempt.Placement)
		if _, isPlaced := gang.spots[number]; isPlaced {
			orders = append(orders, order(view, job, attempt, number, gang, known))
		}
	}
	return orders
}

// leftover is the order for a node that was taken out of an attempt: end what the old placement left there.
func leftover(view desiredView, job *apiv1.Job, attempt *apiv1.Attempt, left *apiv1.Leftover) *nodev1.DesiredAttempt {
	why, graceS := "this node was replaced in the job's allocation", grace(view, job)
	if left.Slot != nil { // Its group waits for it.
		graceS = min(graceS, view.Settings().GetRecoveryGraceS())
	}
	if left.Started {
		why = "this node has left the job's allocation"
	}
	return &nodev1.DesiredAttempt{
		Job: job,
		Fence: &apiv1.Fence{
			Incarnation: attempt.Fence.GetIncarnation(),
			Attempt:     attempt.Fence.GetAttempt(),
			Placement:   left.Placement,
		},
		Want:        nodev1.WorkState_WORK_STATE_ENDED,
		CpuMask:     left.CpuMask,
		GpuMask:     left.GpuMask,
		MemoryMb:    left.MemoryMb,
		Gres:        left.Gres,
		StopsItself: job.Spec.GetAutomaticRecovery(),
		TimeLimitS:  attempt.TimeLimitS,
		KillGraceS:  graceS,
		EndSentence: why,
	}
}

// order is the order for a node of an attempt's placement.
func order(view desiredView, job *apiv1.Job, attempt *apiv1.Attempt, number uint32, gang *gangFacts, known *Gangs) *nodev1.DesiredAttempt {
	spot := gang.spots[number]
	d := &nodev1.DesiredAttempt{
		Job:          job,
		Fence:        attempts.FenceOn(attempt, number),
		Want:         wantAttempt(attempt.State),
		ImexChannel:  attempt.ImexChannel,
		NodeList:     gang.nodeList,
		NodeIndex:    uint32(spot.index),
		CpuMask:      spot.group.CpuMask,
		GpuMask:      spot.group.GpuMask,
		MemoryMb:     spot.group.MemoryMb,
		Gres:         spot.group.Gres,
		CpusPerNode:  gang.cpusPerNode,
		TasksPerNode: gang.tasksPerNode,
		NumTasks:     gang.tasks,
		Components:   gang.components,
		Signals:      attempt.Signals,
		StopsItself:  job.Spec.GetAutomaticRecovery(),
		TimeLimitS:   attempt.TimeLimitS,
		KillGraceS:   endGrace(view, job, attempt),
		EndSentence:  attempt.EndSentence,
		EndClass:     attempt.Failure,
		Resume:       attempt.Resume,
		LocalResume:  attempt.LocalResume,
		FeatureLevel: view.Level(),
		Suspension:   attempt.Suspension,
		Notice:       pressing(records.NoticeOf(attempt), view, job.Id),
		NoRendezvousEnvironment: job.Spec.GetTaskOptions().GetNoRendezvousEnvironment() ||
			view.Settings().GetNoRendezvousEnvironment(),
	}
	if attempt.FenceDelayMs > 0 {
		d.FenceDelayMs = uint32(records.FenceDelayOn(attempt, view.Node(number)).Milliseconds())
	}
	d.CpuShare = orderCPUShare(view, job, spot.group, number)
	d.LimitNotice = suspension.LimitNotice(attempt)
	if d.LimitNotice != nil && job.Spec.GetWarnSignal() == nil { // Otherwise the job has chosen its signal, and gets no SIGTERM before the limit.
		d.LimitNotice.GraceS = min(d.LimitNotice.LeadS, view.Settings().GetPreemptGraceS())
		if job.Status.Cap != nil { // As before maintenance, the whole notice is the time to save.
			d.LimitNotice.GraceS, d.LimitNotice.Sentence = d.LimitNotice.LeadS, job.Status.Cap.Message
		}
	}
	d.PairTest = orderPairTest(view, attempt.PairSearch, number, known)
	d.WantsEvidence = attempt.Diagnosis.GetDeadline() != nil && attempt.Failure != apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT
	d.WantsThoroughEvidence = d.WantsEvidence && attempt.Diagnosis.IsThorough
	orderWatch(d, attempt, number, known)
	orderCacheSources(view, d, attempt, number, gang, known)
	if attempt.Number > 1 {
		if before := view.Attempt(job.Id, attempt.Number-1); before != nil {
			d.RestartReason, d.RestartClass = before.EndSentence, before.Failure
			if before.Failure == apiv1.FailureClass_FAILURE_CLASS_USER_CODE { // the sentence may speak of a task that failed because another had
				d.RestartReason = cmp.Or(firstFailed(view, before), before.EndSentence)
			}
		}
	}
	if d.Want == nodev1.WorkState_WORK_STATE_RUNNING {
		d.WatchedPeers = watchedPeers(view, attempt.Placement, spot.index)
	}
	if job.Spec.GetCheckpoint().GetLocalDirMb() > 0 {
		d.FirstAgentAddress = view.Node(nodeAt(attempt.Placement, 0)).GetSpec().GetAgentAddress()
		state, hasAllJobs := view.(*fsm.View)
		d.SkipsLocalCheckpoints = hasAllJobs && d.Want == nodev1.WorkState_WORK_STATE_PREPARED && progress.SkipsLocalCheckpoints(state, attempt)
	}
	if spot.index == 0 {
		d.Publications, d.Committed = attempt.Publications, bestCommitted(view, job.Id)
		lookAfter(view, d, attempt)
		if state, hasAllJobs := view.(*fsm.View); hasAllJobs {
			d.Evaluated = submit.EvaluatedCheckpoint(state, job)
		}
	}
	if d.Want == nodev1.WorkState_WORK_STATE_ENDED {
		return d // whatever steps there are end with it
	}
	for step := range view.AttemptSteps(job.Id, attempt.Number) {
		if s := orderStep(view, step, number, known); s != nil {
			d.Steps = append(d.Steps, s)
		}
	}
	if attempt.Membership != nil {
		orderMembership(view, d, attempt, number, gang)
	}
	if state, hasAllJobs := view.(*fsm.View); hasAllJobs && len(job.Spec.GetRoles()) > 0 {
		orderRoles(state, d, attempt, number, known)
	}
	return d
}

// lookAfter tells the first node of an attempt what it does for the whole job: look at the checkpoints to resume from, remove old ones, and find
// out whether the tasks hang.
func lookAfter(view desiredView, d *nodev1.DesiredAttempt, attempt *apiv1.Attempt) {
	options := d.Job.Spec.GetCheckpoint()
	orderRetention(view, d, attempt)
	d.FoundDirectories = checkpoint.FoundDirectories(view.Ledger(d.Job.Id))
	switch d.Want {
	case nodev1.WorkState_WORK_STATE_PREPARED:
		// All are listed, or the first unlisted one would be used unverified. The node stops at the first that is intact.
		d.ResumeCandidates = checkpoint.Candidates(view.Ledger(d.Job.Id), options)
		for _, c := range view.Ledger(d.Job.Id) {
			if c.Skipped || c.Abandoned {
				d.SkippedHashes = append(d.SkippedHashes, c.ManifestHash)
			}
		}
		d.Alone = true
		for before := range view.Unconcluded(d.Job.Id) {
			d.Alone = d.Alone && before.Number >= attempt.Number
		}
		if d.Alone && len(options.GetDirectories())+len(d.FoundDirectories) > 0 {
			d.Ledger = &logv1.Ledger{JobId: d.Job.Id, Checkpoints: view.Ledger(d.Job.Id)}
		}
	case nodev1.WorkState_WORK_STATE_RUNNING:
		d.LastSave = lastSave(view, d.Job)
		if d.Job.Spec.GetRecovery().GetHang() != nil {
			d.Progress = attempt.Progress
		}
	default:
	}
	orderCopies(view, d, attempt)
}

// firstFailed says which task of an attempt failed first, and how; empty if none did.
func firstFailed(view desiredView, attempt *apiv1.Attempt) string {
	var first *apiv1.FailedTask
	for step := range view.AttemptSteps(attempt.JobId, attempt.Number) {
		if t := step.FirstFailure; t != nil && (first == nil || t.Time.AsTime().Before(first.Time.AsTime())) {
			first = t
		}
	}
	if first == nil {
		return ""
	}
	how := fmt.Sprintf("exited with exit code %d", first.Code)
	if first.Signal != 0 {
		how = fmt.Sprintf("was ended by signal %d", first.Signal)
	}
	if node := view.Node(first.Node); node != nil {
		return fmt.Sprintf("task %d on node %s %s", first.Rank, node.Spec.GetName(), how)
	}
	return fmt.Sprintf("task %d %s", first.Rank, how)
}

// pressing says in a notice if the job has less time than it takes to save.
func pressing(notice *apiv1.Notice, view desiredView, job uint32) *apiv1.Notice {
	if notice == nil {
		return nil
	}
	ledger := view.Ledger(job)
	var attempts []*apiv1.Attempt
	for _, c := range ledger {
		if attempt := view.Attempt(job, c.GetFence().GetAttempt()); attempt != nil && !slices.Contains(attempts, attempt) {
			attempts = append(attempts, attempt)
		}
	}
	lead, save := time.Duration(notice.LeadS)*time.Second, checkpoint.SaveTime(attempts, ledger)
	if save <= lead {
		return notice
	}
	told := proto.CloneOf(notice)
	told.Sentence += fmt.Sprintf("; this job needs about %v to save, but has only %v after the notice", save.Round(time.Second), lead)
	return told
}

func wantAttempt(state apiv1.AttemptState) nodev1.WorkState {
	switch state {
	case apiv1.AttemptState_ATTEMPT_STATE_PREPARING:
		return nodev1.WorkState_WORK_STATE_PREPARED
	case apiv1.AttemptState_ATTEMPT_STATE_RUNNING:
		return nodev1.WorkState_WORK_STATE_RUNNING
	case apiv1.AttemptState_ATTEMPT_STATE_ENDING, apiv1.AttemptState_ATTEMPT_STATE_ENDED:
		return nodev1.WorkState_WORK_STATE_ENDED
	case apiv1.AttemptState_ATTEMPT_STATE_UNSPECIFIED:
	}
	return nodev1.WorkState_WORK_STATE_UNSPECIFIED // never stored
}

// orderStep returns the order for one step, or nil if there is nothing to do for it on this node: it is not part of it,
// or has reported its end.
func orderStep(view desiredView, step *apiv1.Step, number uint32, known *Gangs) *nodev1.DesiredStep {
	awaited := known.contains(step.Unreported, number)
	want := nodev1.WorkState_WORK_STATE_UNSPECIFIED
	switch {
	case fsm.StepEnded(step.State) || step.Ending:
		if !awaited {
			return nil
		}
		want = nodev1.WorkState_WORK_STATE_ENDED
	case step.State == apiv1.StepState_STEP_STATE_PREPARING:
		want = nodev1.WorkState_WORK_STATE_PREPARED
	case step.State == apiv1.StepState_STEP_STATE_RUNNING:
		if !awaited {
			return nil
		}
		want = nodev1.WorkState_WORK_STATE_RUNNING
	}
	layout := known.layoutOf(step)
	own, isPlaced := layout.spots[number]
	if !isPlaced {
		return nil
	}
	portions := shape.PortionsAt(step, number, own.group, own.within)
	d := &nodev1.DesiredStep{
		Step:         slim(step, number, portions, awaited),
		Want:         want,
		NodeIndex:    uint32(own.index),
		Ranks:        shape.RanksOf(portions),
		TasksPerNode: layout.tasks,
	}
	d.MasterAddress, d.MasterPort, d.PmiPort = master(view, step)
	orderPMITree(view, d, step, layout)
	return d
}

// slim leaves out of a step what a node does not need of the others: a gang of 10,000 nodes would send each of them the
// addresses of all. Its placement has the node's own groups alone: one, or one for each part of the step that has tasks there, in the order
// of the parts; their tasks follow one another in the node's ranks.
func slim(step *apiv1.Step, number uint32, portions []shape.Portion, awaited bool) *apiv1.Step {
	s := &apiv1.Step{
		JobId:        step.JobId,
		Id:           step.Id,
		Attempt:      step.Attempt,
		Revision:     step.Revision,
		Spec:         step.Spec,
		State:        step.State,
		CreateTime:   step.CreateTime,
		StartTime:    step.StartTime,
		EndTime:      step.EndTime,
		NodeList:     step.NodeList,
		NumTasks:     step.NumTasks,
		Ending:       step.Ending,
		EndSentence:  step.EndSentence,
		FinalState:   step.FinalState,
		PartRanks:    step.PartRanks,
		Trace:        step.Trace,
		Containers:   step.Containers,
		Resume:       step.Resume,
		FirstFailure: step.FirstFailure,
		Placement:    &apiv1.Placement{},
	}
	for _, p := range portions {
		s.Placement.Groups = append(s.Placement.Groups, &apiv1.NodeGroup{
			Nodes: []uint32{number}, CpuMask: p.Group.CpuMask, GpuMask: p.Group.GpuMask, MemoryMb: p.Group.MemoryMb, Tasks: p.Group.Tasks, Gres: p.Group.Gres,
		})
	}
	if awaited {
		s.Unreported = []uint32{number}
	}
	return s
}

// master returns where the tasks meet: what the node of rank 0 reported when it was prepared, or its address as it
// joined. The ports, of the rendezvous and of the process manager, are known only then.
func master(view desiredView, step *apiv1.Step) (address string, port, pmiPort uint32) {
	if len(step.Placement.GetGroups()) == 0 || len(step.Placement.Groups[0].Nodes) == 0 {
		return "", 0, 0
	}
	first := step.Placement.Groups[0].Nodes[0]
	for _, prepared := range step.Prepared {
		if prepared.Node == first && prepared.Address != "" {
			return prepared.Address, prepared.Port, prepared.PmiPort
		}
	}
	if node := view.Node(first); node != nil {
		return node.Spec.GetTaskAddress(), 0, 0
	}
	return "", 0, 0
}

// counts returns the CPUs and tasks of each node in rank order, and the number of tasks in all.
func counts(placement *apiv1.Placement) (cpus, tasks []uint32, total uint32) {
	for _, group := range placement.GetGroups() {
		n := uint32(notation.Mask(group.CpuMask).Count())
		for range group.Nodes {
			cpus = append(cpus, n)
			tasks = append(tasks, group.Tasks)
			total += group.Tasks
		}
	}
	return cpus, tasks, total
}

func names(view desiredView, placement *apiv1.Placement) []string {
	var list []string
	for _, group := range placement.GetGroups() {
		for _, number := range group.Nodes {
			if node := view.Node(number); node != nil {
				list = append(list, node.Spec.GetName())
			}
		}
	}
	return list
}

// endGrace is the time between TERM and KILL for an attempt. When it failed and the job begins again its tasks have nothing left to do, and
// everybody waits for them.
func endGrace(view desiredView, job *apiv1.Job, attempt *apiv1.Attempt) uint32 {
	usual := grace(view, job)
	if attempt.State != apiv1.AttemptState_ATTEMPT_STATE_ENDING || attempt.FinalState != apiv1.JobState_JOB_STATE_PENDING {
		return usual
	}
	switch attempt.Failure {
	case apiv1.FailureClass_FAILURE_CLASS_PREEMPTION, apiv1.FailureClass_FAILURE_CLASS_REQUEUED:
		return usual // They were well, and may have something to save.
	default:
		return min(usual, view.Settings().GetRecoveryGraceS())
	}
}

func grace(view desiredView, job *apiv1.Job) uint32 {
	if s := job.Spec.GetKillGraceS(); s != 0 {
		return s
	}
	return view.Settings().GetKillGraceS()
}
