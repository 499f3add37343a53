package diagnosis

import (
	"cmp"
	"fmt"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has the rows for the replicas of roles, and for jobs that have only services.

const (
	// maxServiceDelayS is the longest backoff. A service that has lost its model store is back within a minute of it.
	maxServiceDelayS = 60
	// settledServiceS is how long a job of services must have run for its next failure to count as a first one.
	settledServiceS = 60
)

// RoleFacts describe a replica, or a job that has only services.
type RoleFacts struct {
	// Role is set for a replica.
	Role *apiv1.JobRole
	// EarlierFailures counts its failures in a row before this one.
	EarlierFailures uint32
	// NeedsJobRestart says why a training's replica cannot restart alone; empty if it can.
	NeedsJobRestart string
	// HasServed is set if the services of some attempt of the job were ready.
	HasServed bool
}

// OfReplica returns the case of a replica's step that has ended. found has its symptom and evidence.
func OfReplica(v *state.View, step *apiv1.Step, found *apiv1.Diagnosis) Case {
	job := v.Job(step.JobId)
	c := Case{
		Spec: job.Spec, Settings: v.Settings(), Symptom: found.Symptom, Message: "it " + rolestate.DescribeEnd(step), Evidence: found.Evidence,
		Nodes: len(step.Placement.Epochs), HasStarted: true, IsGroup: true, Level: v.Level(), Now: v.Now(),
		Error: step.FirstError, TaskExitCode: step.FirstFailure.GetCode(), History: historyOf(nil), WasSuspect: suspectsOfLate(v, found),
	}
	c.Role, c.NeedsJobRestart = jobroles.OfStep(job.Spec, step.Spec), DescribeNeedForJobRestart(v, step)
	restarts := uint32(0)
	if r, position := rolestate.OfStep(v, step); r != nil {
		restarts, c.EarlierFailures = r.State.Restarts, r.CountEarlierFailures(r.State.Replicas[position], step)
	}
	c.UsedTries = func(apiv1.FailureClass) uint32 { return restarts }
	return c
}

// DescribeNeedForJobRestart says why the step of a training's replica must not be restarted alone; "" if it may be.
func DescribeNeedForJobRestart(v *state.View, step *apiv1.Step) string {
	job, a := v.Job(step.JobId), v.Attempt(step.JobId, step.Attempt)
	switch {
	case records.NoticeOf(a) != nil || records.IsNearTimeLimit(a, v.Now()):
		return "the job is about to be stopped"
	case len(job.Spec.Checkpoint.GetResumeArgs()) > 0 || job.Spec.Checkpoint.GetLocalDirMb() > 0:
		return "only a new attempt gets --resume-args and a local checkpoint"
	case records.NamesCheckpoint(v, job.Spec, "MUSTER_CHECKPOINT_"):
		return "the script passes the checkpoint on, so srun would repeat an old one"
	default:
		return describeUnpreparedSaves(v, a, step)
	}
}

// describeService completes the case of an attempt whose job has only services.
func (c *Case) describeService(v *state.View, ended *apiv1.Attempt) {
	for a := range v.Attempts(ended.JobId) {
		if a.Number == ended.Number {
			a = ended
		}
		wasReady := len(a.Roles.GetStates()) > 0
		for _, s := range a.Roles.GetStates() {
			wasReady = wasReady && s.ReadyTime != nil
		}
		c.HasServed = c.HasServed || wasReady
		hasSettled := wasReady && records.RanS(a, cmp.Or(a.EndTime, v.Now())) >= settledServiceS
		if hasSettled || a.Diagnosis.GetAction() == hold {
			c.EarlierFailures = 0
		}
		if a.Number < ended.Number && isProgramFailure(a.Failure) && a.Diagnosis.GetAction() != hold {
			c.EarlierFailures++
		}
	}
}

func (q *inquiry) isServiceReplica() bool { return q.Role.GetService() }

func (q *inquiry) restartService() {
	q.restart("a service always restarts")
	if q.IsGroup { // The job's rules are about its attempts.
		q.Action = inPlace
	}
	if q.EarlierFailures > 0 && q.isUnexplained() {
		q.DelayS = min(uint32(1)<<min(q.EarlierFailures-1, 6), maxServiceDelayS)
		q.ActionMessage += fmt.Sprintf(", after %d s", q.DelayS)
	}
}

func (q *inquiry) isTrainingReplica() bool { return q.Role != nil }

// restartTrainingAlone leaves all but the plainest failures to the job's own diagnosis, which can try other nodes and checkpoints.
func (q *inquiry) restartTrainingAlone() {
	hasOwnRule := q.ExitCode != 0 || q.hasClusterExitRule() || hasRuleFor(q.Spec, q.Settings, q.Failure) && q.hasRuleToStop()
	why := q.NeedsJobRestart
	switch {
	case why != "" || !q.isUnexplained():
	case hasOwnRule || q.hasUsedAllTries():
		why = "the job's recovery policy has a rule for that"
	case q.EarlierFailures > 0:
		why = "it has failed again without saving a checkpoint"
	}
	if why != "" {
		q.Action, q.Remedy, q.ActionMessage = fail, apiv1.Diagnosis_REMEDY_END_ALL_GROUPS, why
		return
	}
	q.Action = inPlace
	q.restart("the other roles go on (--restart-scope)")
}

func (q *inquiry) isServiceJob() bool { return jobroles.HasOnlyServices(q.Spec) }

// restartServiceJob holds only a job that has never served: its script is probably wrong, and its nodes are wasted.
func (q *inquiry) restartServiceJob() {
	if q.HasServed || q.EarlierFailures < q.stalledTries() {
		q.restartService()
		return
	}
	q.Action, q.ActionMessage = hold, fmt.Sprintf("held, because it has failed %d times before it was ever ready", q.EarlierFailures+1)
}
