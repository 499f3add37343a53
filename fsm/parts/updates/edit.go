package updates

import (
	"cmp"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/jobedit"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// editJob sets the fields that an edit names, all or none.
func (m *Manager) editJob(job *apiv1.Job, edit *apiv1.JobEdit) *apiv1.ErrorDetail {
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
	restartsAlone := func(role *apiv1.JobRole) bool { return role.Service || role.RestartScope > jobroles.ScopeJob }
	if job.Spec.Requeue && !edited.Requeue && slices.ContainsFunc(edited.Roles, restartsAlone) {
		return txn.Refuse("SPEC_INVALID", txn.JobSubject(job.Id), "job %d has roles that restart; cancel it, or submit it with --no-requeue", job.Id)
	}
	hasRuleToRestart := slices.ContainsFunc(edited.Recovery.GetRules(), restartsJob) || diagnosis.RestartsOnExit(edited)
	if job.Spec.Requeue && !edited.Requeue && hasRuleToRestart {
		return txn.Refuse("SPEC_INVALID", txn.JobSubject(job.Id), "job %d has --on-failure rules that restart it; cancel it, or submit it without them", job.Id)
	}
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, status *apiv1.JobStatus) {
		if edited.Requeue && !job.Spec.Requeue {
			status.RestoreWarningMessage = "" // Its remedy was followed.
		}
		jobedit.Set(spec, edit)
		status.Priority = records.PriorityOf(spec)
	})
	return nil
}

func restartsJob(rule *apiv1.RecoveryRule) bool {
	return rule.Action > apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
}

func (m *Manager) checkEditable(job *apiv1.Job, field jobedit.Field) *apiv1.ErrorDetail {
	subject := txn.JobSubject(job.Id)
	switch {
	case field.OperatorOnly && !access.IsOperator(m.View(), m.Caller()):
		return txn.Refuse("PERMISSION_DENIED", subject, "only an operator can set %s of job %d", field.Name, job.Id)
	case field.OwnerOnly && !access.IsOwner(m.Caller(), job):
		return txn.Refuse("PERMISSION_DENIED", subject, "only the owner %s can set %s of job %d, because the path is opened as that user",
			job.Owner.User, field.Name, job.Id)
	case field.BatchOnly && job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH:
		return txn.Refuse("SPEC_INVALID", subject, "job %d is not a batch job, so its %s is fixed; cancel it and start it again", job.Id, field.Name)
	case field.PendingOnly && job.Status.State != records.JobPending:
		return txn.Refuse("JOB_NOT_PENDING", subject, "job %d is no longer pending; to set its %s, use scontrol requeuehold first", job.Id, field.Name)
	}
	return nil
}

// setStepTimeLimit changes the limit of one step, or of all but the batch script. Owners may raise it: the job's limit still applies.
func (m *Manager) setStepTimeLimit(job *apiv1.Job, change *apiv1.StepTimeLimit) *apiv1.ErrorDetail {
	if change.GetTimeLimitS() == 0 {
		return txn.Refuse("TIME_LIMIT_INVALID", txn.JobSubject(job.Id), "a step's time limit cannot be 0 seconds; to remove the limit use unlimited")
	}
	steps, refusal := m.findLimitedSteps(job, change.StepId)
	for _, step := range steps {
		next := state.CopyStep(step)
		next.Spec, next.Revision = proto.CloneOf(step.Spec), m.Revision
		next.Spec.TimeLimitS = change.TimeLimitS
		m.State.PutStep(next)
		m.TouchPlacement(next.Placement)
	}
	return refusal
}

func (m *Manager) findLimitedSteps(job *apiv1.Job, id *uint32) ([]*apiv1.Step, *apiv1.ErrorDetail) {
	if id == nil {
		steps := slices.Collect(m.State.LiveSteps(job.Id, job.Status.Attempt))
		steps = slices.DeleteFunc(steps, func(step *apiv1.Step) bool { return step.Id == state.BatchStep })
		if len(steps) == 0 {
			return nil, txn.Refuse("STEP_UNKNOWN", txn.JobSubject(job.Id), "job %d has no running step; set the job's time limit instead", job.Id)
		}
		return steps, nil
	}
	if *id == state.BatchStep {
		return nil, txn.Refuse("TIME_LIMIT_INVALID", records.StepSubject(job.Id, *id), "the batch script has the limit of job %d; set that instead", job.Id)
	}
	step, refusal := m.CurrentStep(job, *id)
	if refusal != nil {
		return nil, refusal
	}
	return []*apiv1.Step{step}, nil
}

// annotate changes what a job's record says after its end. Before that the submit hook judges a comment, and steps set the exit code.
func (m *Manager) annotate(job *apiv1.Job, a *apiv1.JobAnnotation) *apiv1.ErrorDetail {
	if !state.Ended(job.Status.State) {
		return txn.Refuse("SPEC_INVALID", txn.JobSubject(job.Id), "job %d has not ended; change it with scontrol update", job.Id)
	}
	if a.GetDerivedExitCode() > math.MaxUint8 {
		return txn.Refuse("SPEC_INVALID", "derived_exit_code", "an exit code is at most %d", math.MaxUint8)
	}
	if refusal := cmp.Or(bounds.CheckText("comment", a.GetComment(), bounds.MaxNameBytes), bounds.CheckText("extra", a.GetExtra(), bounds.MaxNameBytes)); refusal != nil {
		return refusal
	}
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, status *apiv1.JobStatus) {
		spec.Comment, spec.Extra = *cmp.Or(a.Comment, &spec.Comment), *cmp.Or(a.Extra, &spec.Extra)
		if a.DerivedExitCode != nil {
			status.DerivedExitCode, status.DerivedExitSignal = *a.DerivedExitCode, 0
		}
	})
	return nil
}

// changePolicy changes what Muster may do to a job, from now on.
func (m *Manager) changePolicy(job *apiv1.Job, change *apiv1.PolicyChange) *apiv1.ErrorDetail {
	subject := txn.JobSubject(job.Id)
	beginsToAct := change.Observes != nil && !change.GetObserves() && policy.Observes(job.Spec)
	switch err := policy.Check(change.Rules, change.Limits); {
	case !access.IsOwner(m.Caller(), job):
		return txn.Refuse("PERMISSION_DENIED", subject, "only the owner %s can change the policy of job %d", job.Owner.User, job.Id)
	case err != nil:
		return txn.Refuse("RECOVERY_INVALID", subject, "%v", err)
	case jobroles.HasOnlyServices(job.Spec):
		return txn.Refuse("RECOVERY_INVALID", subject, "job %d is a service, and a policy is for a training; use muster restart --on-failure", job.Id)
	case !policy.Applies(job.Spec):
		return txn.Refuse("RECOVERY_INVALID", subject, "job %d has no policy; run: muster restart %d --auto-resume", job.Id, job.Id)
	case beginsToAct && !(job.Spec.Requeue && job.Spec.AutomaticRecovery): // Tasks learn at their start whether they self-fence.
		return txn.Refuse("RECOVERY_INVALID", subject,
			"job %d was submitted without --requeue, so it acts only from a restart on; run: muster restart %d --auto-resume", job.Id, job.Id)
	}
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) {
		spec.Recovery = WithPolicyChange(job.Spec.Recovery, change)
	})
	m.Progress.RescheduleWatch(m.LastAttempt(job))
	return nil
}

// WithPolicyChange returns a changed copy of a job's recovery options, which may be nil.
func WithPolicyChange(old *apiv1.RecoveryPolicy, change *apiv1.PolicyChange) *apiv1.RecoveryPolicy {
	next := &apiv1.RecoveryPolicy{}
	proto.Merge(next, old)
	next.Policy = policy.Change(next.Policy, change)
	if change.Observes != nil {
		next.AutoResume, next.IsPartitionDefault = new(!change.GetObserves()), false
	}
	return next
}
