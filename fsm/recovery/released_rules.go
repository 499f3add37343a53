package recovery

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file has the rules of Decide. They are frozen with the levels that use them, and so share no code with package
// diagnosis, which changes.

// names say what a class is, for messages. The oldest levels hash those messages.
var names = map[apiv1.FailureClass]string{
	hardware: "failed hardware", preemption: "preemption", userCode: "errors of its program", memory: "a lack of memory",
	timeLimit: "its time limit", hang: "hangs", controlPlane: "an outage of the control plane",
}

// releasedRuleFor returns the job's rule for a class, else that of --auto-resume, else the cluster's, else the default.
func releasedRuleFor(spec *apiv1.JobSpec, settings *apiv1.Settings, class apiv1.FailureClass) *apiv1.RecoveryRule {
	if class == controlPlane {
		class = hardware
	}
	own, cluster := findRule(spec.GetRecovery().GetRules(), class), findRule(settings.GetRecovery(), class)
	if own.GetAction() != actionNone {
		return own
	}
	rule := &apiv1.RecoveryRule{Failure: class, Action: cluster.GetAction(), Tries: cmp.Or(own.GetTries(), cluster.GetTries())}
	isProgramFailure := class == userCode || class == memory || class == hang
	switch {
	case !spec.Requeue:
		rule.Action = actionFail
	case policy.Acts(spec, policy.Crash) && isProgramFailure:
		rule.Action, rule.Tries = actionInPlace, own.GetTries()
	case rule.Action != actionNone:
	case class == hardware || class == hang:
		rule.Action = actionInPlace
	case class == preemption:
		rule.Action = apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE
	default:
		rule.Action = actionFail
	}
	return rule
}

func findRule(rules []*apiv1.RecoveryRule, class apiv1.FailureClass) *apiv1.RecoveryRule {
	if i := slices.IndexFunc(rules, func(r *apiv1.RecoveryRule) bool { return r.Failure == class }); i >= 0 {
		return rules[i]
	}
	return nil
}

func releasedUsedTries(status *apiv1.JobStatus, class apiv1.FailureClass) uint32 {
	if class == hardware {
		return status.Replacements + Restarts(status, class)
	}
	return Restarts(status, class)
}
