package diagnosis

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	hardware     = apiv1.FailureClass_FAILURE_CLASS_HARDWARE
	preemption   = apiv1.FailureClass_FAILURE_CLASS_PREEMPTION
	userCode     = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	outOfMemory  = apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY
	timeLimit    = apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT
	hang         = apiv1.FailureClass_FAILURE_CLASS_HANG
	controlPlane = apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE

	noAction     = apiv1.RecoveryAction_RECOVERY_ACTION_UNSPECIFIED
	fail         = apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
	hold         = apiv1.RecoveryAction_RECOVERY_ACTION_HOLD
	requeue      = apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE
	requeueFront = apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE_FRONT
	inPlace      = apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
)

// ClassNames say what a class is, for messages.
var ClassNames = map[apiv1.FailureClass]string{
	hardware: "failed hardware", preemption: "preemption", userCode: "errors of its program", outOfMemory: "a lack of memory",
	timeLimit: "its time limit", hang: "hangs", controlPlane: "an outage of the control plane",
}

// isProgramFailure reports whether a class says that the program stopped working, which the cluster may have caused.
func isProgramFailure(class apiv1.FailureClass) bool {
	return class == userCode || class == outOfMemory || class == hang
}

// RuleFor returns the job's rule for a class, else that of --auto-resume, else the cluster's, else the default. Its action is specified.
func RuleFor(spec *apiv1.JobSpec, settings *apiv1.Settings, class apiv1.FailureClass) *apiv1.RecoveryRule {
	if class == controlPlane {
		class = hardware // The job has lost a node's tasks all the same.
	}
	own, cluster := findRule(spec.GetRecovery().GetRules(), class), findRule(settings.GetRecovery(), class)
	if own.GetAction() != noAction {
		return own
	}
	rule := &apiv1.RecoveryRule{Failure: class, Action: cluster.GetAction(), Tries: cmp.Or(own.GetTries(), cluster.GetTries())}
	switch {
	case !spec.Requeue:
		rule.Action = fail
	case policy.Acts(spec, policy.Crash) && isProgramFailure(class):
		rule.Action, rule.Tries = inPlace, own.GetTries()
	case rule.Action != noAction:
	case class == hardware || class == hang:
		rule.Action = inPlace
	case class == preemption:
		rule.Action = requeue
	default:
		rule.Action = fail
	}
	return rule
}

func findRule(rules []*apiv1.RecoveryRule, class apiv1.FailureClass) *apiv1.RecoveryRule {
	if i := slices.IndexFunc(rules, func(r *apiv1.RecoveryRule) bool { return r.Failure == class }); i >= 0 {
		return rules[i]
	}
	return nil
}

// UsedTries returns how many of its rule's tries for a class a job has used.
func UsedTries(status *apiv1.JobStatus, class apiv1.FailureClass) (used uint32) {
	if class == hardware {
		used = status.Replacements
	}
	for _, c := range status.RestartsByClass {
		if c.Failure == class {
			used += c.Count
		}
	}
	return used
}

// autoResumeHangS is the least pause that --auto-resume takes for a hang. A job's first save may be far longer than any pause before
// it. PyTorch's collectives time out after as long, so a sound job has no longer pause.
const autoResumeHangS = 600

// FillAutoResume gives a submitted job its partition's default, and what a policy implies.
func FillAutoResume(spec *apiv1.JobSpec, partition *apiv1.Partition) {
	if policy.TakesDefault(spec) && partition.GetAutoResume() {
		spec.Recovery = cmp.Or(spec.Recovery, &apiv1.RecoveryPolicy{})
		spec.Recovery.AutoResume = new(true)
	}
	if !policy.Applies(spec) {
		return
	}
	if isUnasked := policy.Observes(spec) && spec.Recovery.IsPartitionDefault; !isUnasked {
		spec.Requeue, spec.AutomaticRecovery = true, true
	} else if spec.Recovery.Hang != nil {
		return // The job keeps the hang detection that it has asked for.
	}
	spec.Recovery.Hang = cmp.Or(spec.Recovery.Hang, &apiv1.HangDetection{})
	spec.Recovery.Hang.LeastTimeoutS = cmp.Or(spec.Recovery.Hang.LeastTimeoutS, autoResumeHangS)
}

// HasTimeLimitRule reports whether a job has a rule of its own for its time limit, or is restarted then by the cluster's.
func HasTimeLimitRule(spec *apiv1.JobSpec, settings *apiv1.Settings) bool {
	return findRule(spec.GetRecovery().GetRules(), timeLimit) != nil || RuleFor(spec, settings, timeLimit).Action != fail
}
