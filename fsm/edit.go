package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/jobedit"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// editJob sets the fields that an edit names, all or none.
func (m *Machine) editJob(job *apiv1.Job, edit *apiv1.JobEdit) *apiv1.ErrorDetail {
	if err := jobedit.Check(edit); err != nil {
		return txn.Refuse("SPEC_INVALID", txn.JobSubject(job.Id), "%v", err)
	}
	for _, field := range jobedit.Fields(edit) {
		if refusal := m.checkEditable(job, field); refusal != nil {
			return refusal
		}
	}
	edited := jobedit.Apply(job.Spec, edit)
	if refusal := cmp.Or(admission.CheckFields(edited), notify.CheckMail(edited)); refusal != nil {
		refusal.Subject = txn.JobSubject(job.Id)
		return refusal
	}
	hasRuleToRestart := slices.ContainsFunc(edited.Recovery.GetRules(), restartsJob) || diagnosis.RestartsOnExit(edited)
	if job.Spec.Requeue && !edited.Requeue && hasRuleToRestart {
		return txn.Refuse("SPEC_INVALID", txn.JobSubject(job.Id), "job %d has --on-failure rules that restart it; cancel it, or submit it without them", job.Id)
	}
	m.changeSpec(job, func(spec *apiv1.JobSpec, status *apiv1.JobStatus) {
		if edited.Requeue && !job.Spec.Requeue {
			status.RestoreWarningMessage = "" // Its remedy was followed.
		}
		jobedit.Set(spec, edit)
		status.Priority = priorityOf(spec)
	})
	return nil
}

func restartsJob(rule *apiv1.RecoveryRule) bool {
	return rule.Action > apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
}

func (m *Machine) checkEditable(job *apiv1.Job, field jobedit.Field) *apiv1.ErrorDetail {
	subject := txn.JobSubject(job.Id)
	switch {
	case field.OperatorOnly && !access.IsOperator(&m.s.View, m.cmd.Principal):
		return txn.Refuse("PERMISSION_DENIED", subject, "only an operator can set %s of job %d", field.Name, job.Id)
	case field.OwnerOnly && !access.IsOwner(m.cmd.Principal, job):
		return txn.Refuse("PERMISSION_DENIED", subject, "only the owner %s can set %s of job %d, because the path is opened as that user",
			job.Owner.User, field.Name, job.Id)
	case field.BatchOnly && job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH:
		return txn.Refuse("SPEC_INVALID", subject, "job %d is not a batch job, so its %s is fixed; cancel it and start it again", job.Id, field.Name)
	case field.PendingOnly && job.Status.State != jobPending:
		return txn.Refuse("JOB_NOT_PENDING", subject, "job %d is no longer pending; to set its %s, use scontrol requeuehold first", job.Id, field.Name)
	}
	return nil
}

// setStepTimeLimit changes the limit of one step, or of all but the batch script. Owners may raise it: the job's limit still applies.
func (m *Machine) setStepTimeLimit(job *apiv1.Job, change *apiv1.StepTimeLimit) *apiv1.ErrorDetail {
	if change.GetTimeLimitS() == 0 {
		return txn.Refuse("TIME_LIMIT_INVALID", txn.JobSubject(job.Id), "a step's time limit cannot be 0 seconds; to remove the limit use unlimited")
	}
	steps, refusal := m.findLimitedSteps(job, change.StepId)
	for _, step := range steps {
		next := state.CopyStep(step)
		next.Spec, next.Revision = proto.CloneOf(step.Spec), m.rev
		next.Spec.TimeLimitS = change.TimeLimitS
		m.s.PutStep(next)
		m.touchPlacement(next.Placement)
	}
	return refusal
}

func (m *Machine) findLimitedSteps(job *apiv1.Job, id *uint32) ([]*apiv1.Step, *apiv1.ErrorDetail) {
	if id == nil {
		steps := slices.Collect(m.s.LiveSteps(job.Id, job.Status.Attempt))
		steps = slices.DeleteFunc(steps, func(step *apiv1.Step) bool { return step.Id == BatchStep })
		if len(steps) == 0 {
			return nil, txn.Refuse("STEP_UNKNOWN", txn.JobSubject(job.Id), "job %d has no running step; set the job's time limit instead", job.Id)
		}
		return steps, nil
	}
	if *id == BatchStep {
		return nil, txn.Refuse("TIME_LIMIT_INVALID", stepSubject(job.Id, *id), "the batch script has the limit of job %d; set that instead", job.Id)
	}
	step, refusal := m.currentStep(job, *id)
	if refusal != nil {
		return nil, refusal
	}
	return []*apiv1.Step{step}, nil
}
