package privacy

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

func (v *Viewer) id(id uint32) uint32 {
	if v.hidesID(id) {
		return 0
	}
	return id
}

// Job returns a visible job without the ids of hidden ones. It returns the job itself if that has none.
func (v *Viewer) Job(job *apiv1.Job) *apiv1.Job {
	if v == nil {
		return job
	}
	sentence := v.textAbout(job.Id, job.Status.Sentence)
	if sentence == job.Status.Sentence && job.Status.Intervention == nil && len(job.Status.Suspension.GetForJobs()) == 0 {
		return job
	}
	shown := state.CopyJob(job)
	shown.Status = state.CopyJobStatus(job.Status)
	shown.Status.Sentence, shown.Status.Suspension = sentence, v.suspension(job.Status.Suspension)
	if needed := proto.CloneOf(job.Status.Intervention); needed != nil {
		needed.Message = v.textAbout(job.Id, needed.Message)
		shown.Status.Intervention = needed
	}
	return shown
}

func (v *Viewer) suspension(suspension *apiv1.Suspension) *apiv1.Suspension {
	shown := proto.CloneOf(suspension)
	for i, id := range shown.GetForJobs() {
		shown.ForJobs[i] = v.id(id)
	}
	return shown
}

// Attempt returns an attempt of a visible job without the ids of hidden jobs.
func (v *Viewer) Attempt(attempt *apiv1.Attempt) *apiv1.Attempt {
	if v == nil {
		return attempt
	}
	shown := state.CopyAttempt(attempt)
	shown.PreemptedBy = v.id(attempt.PreemptedBy)
	shown.EndSentence = v.textAbout(attempt.JobId, attempt.EndSentence)
	shown.Suspension = v.suspension(attempt.Suspension)
	if attempt.Notice != nil {
		shown.Notice = proto.CloneOf(attempt.Notice)
		shown.Notice.ForJob = v.id(attempt.Notice.ForJob)
		shown.Notice.Sentence = v.textAbout(attempt.JobId, attempt.Notice.Sentence)
	}
	return shown
}

// Node returns a node without the ids of hidden jobs. Each keeps its place among the owners, so that the node still shows as busy.
func (v *Viewer) Node(node *apiv1.Node) *apiv1.Node {
	if v == nil {
		return node
	}
	shown := state.CopyNode(node)
	shown.Reason = v.Text(node.Reason)
	if node.Power.GetJobId() != 0 {
		shown.Power = proto.CloneOf(node.Power)
		shown.Power.JobId = v.id(node.Power.JobId)
	}
	if shown.Repair = proto.CloneOf(node.Repair); shown.Repair != nil {
		shown.Repair.FaultMessage, shown.Repair.FailureMessage = v.Text(node.Repair.FaultMessage), v.Text(node.Repair.FailureMessage)
	}
	shown.Repairs = nil
	for _, record := range node.Repairs {
		record = proto.CloneOf(record)
		record.FailureMessage = v.Text(record.FailureMessage)
		shown.Repairs = append(shown.Repairs, record)
	}
	shown.Owners, shown.Faults, shown.Conditions = nil, nil, nil
	for _, owner := range node.Owners {
		if v.hidesID(uint32(owner >> 32)) {
			owner = state.PackAttempt(0, 1)
		}
		shown.Owners = append(shown.Owners, owner)
	}
	for _, fault := range node.Faults {
		fault = proto.CloneOf(fault)
		if v.hidesID(fault.JobId) {
			fault.AvoidingUid = nil
		}
		fault.JobId, fault.Sentence = v.id(fault.JobId), v.Text(fault.Sentence)
		shown.Faults = append(shown.Faults, fault)
	}
	for _, condition := range node.Conditions {
		condition = proto.CloneOf(condition)
		condition.Reason, condition.Clears = v.Text(condition.Reason), v.Text(condition.Clears)
		shown.Conditions = append(shown.Conditions, condition)
	}
	return shown
}

// RedactIncident takes the ids of hidden jobs out of an incident, in place.
func (v *Viewer) RedactIncident(incident *apiv1.Incident) {
	if v == nil {
		return
	}
	incident.Message = v.Text(incident.Message)
	for i, id := range incident.JobIds {
		incident.JobIds[i] = v.id(id)
	}
}

// PoolStatus returns a pool's status without the ids of hidden jobs.
func (v *Viewer) PoolStatus(status *apiv1.PoolStatus) *apiv1.PoolStatus {
	shown := proto.CloneOf(status)
	shown.FailureMessage = v.Text(status.FailureMessage)
	return shown
}

// Scheduler returns the scheduler's status without the ids of hidden jobs. status may be nil.
func (v *Viewer) Scheduler(status *apiv1.SchedulerStatus) *apiv1.SchedulerStatus {
	if v == nil {
		return status
	}
	shown := proto.CloneOf(status)
	for i, alarm := range shown.GetAlarms() {
		shown.Alarms[i] = v.Text(alarm)
	}
	return shown
}

// RedactPlan takes hidden jobs out of the planner's answer, in place. Totals and times stay.
func (v *Viewer) RedactPlan(answer *peerv1.AskPlanResponse) {
	if v == nil {
		return
	}
	switch answer := answer.GetAnswer().(type) {
	case *peerv1.AskPlanResponse_Starts:
		answer.Starts.Starts = slices.DeleteFunc(answer.Starts.Starts, func(s *apiv1.ExpectedStart) bool { return v.hidesID(s.JobId) })
	case *peerv1.AskPlanResponse_Explain:
		answer.Explain.Sentence = v.Text(answer.Explain.Sentence)
		for _, group := range answer.Explain.Groups {
			group.Sentence, group.JobIds = v.Text(group.Sentence), slices.DeleteFunc(group.JobIds, v.hidesID)
		}
	case *peerv1.AskPlanResponse_Try:
		answer.Try.Sentence = v.Text(answer.Try.Sentence)
	case *peerv1.AskPlanResponse_Drain:
		isHidden := func(job *apiv1.DisturbedJob) bool { return v.hidesID(job.JobId) }
		for _, job := range answer.Drain.Running {
			job.StopMessage = v.Text(job.StopMessage)
			if isHidden(job) { // The total would show its size and the age of its checkpoint.
				answer.Drain.LostGpuS -= min(job.LostGpuS, answer.Drain.LostGpuS)
			}
		}
		answer.Drain.Running = slices.DeleteFunc(answer.Drain.Running, isHidden)
		answer.Drain.Waiting = slices.DeleteFunc(answer.Drain.Waiting, isHidden)
	}
}
