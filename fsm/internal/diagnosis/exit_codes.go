package diagnosis

import (
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file has the rules by exit code: a job's own, and Slurm's RequeueExit and RequeueExitHold. None exists below
// level.ExitRules.

// maxRequeueSpacingS is the wait that Slurm has after every requeue.
const maxRequeueSpacingS = 120

// MayHaveExitRule reports whether an exit code may decide about a script that has failed with code. The codes of its
// workers are known only when all nodes have reported.
func MayHaveExitRule(spec *apiv1.JobSpec, settings *apiv1.Settings, code uint32) bool {
	return len(spec.GetRecovery().GetExitRules()) > 0 || clusterActionFor(spec, settings, code) != noAction
}

func clusterActionFor(spec *apiv1.JobSpec, settings *apiv1.Settings, code uint32) apiv1.RecoveryAction {
	hasOwnRule := findRule(spec.GetRecovery().GetRules(), userCode) != nil
	switch {
	case spec.Kind != apiv1.JobKind_JOB_KIND_BATCH || !spec.Requeue || hasOwnRule:
	case slices.Contains(settings.GetRequeueExit(), code):
		if !policy.Acts(spec, policy.Crash) { // That restarts it anyway, and knows when to give up.
			return requeue
		}
	case slices.Contains(settings.GetRequeueExitHold(), code):
		return hold
	}
	return noAction
}

func covers(r *apiv1.ExitRule, code uint32) bool { return r.FirstCode <= code && code <= r.LastCode }

// findExitRule returns the job's rule for the innermost exit code that has one, and that code; nil if none has.
func (q *inquiry) findExitRule() (*apiv1.ExitRule, uint32) {
	for _, code := range []uint32{q.Error.GetWorkerExitCode(), q.TaskExitCode, q.JobExitCode} {
		for _, r := range q.Spec.GetRecovery().GetExitRules() {
			if covers(r, code) {
				return r, code
			}
		}
	}
	return nil, 0
}

// chooseRule finds the rule for the exit code or else the class, and how many of its tries are used.
func (q *inquiry) chooseRule() {
	class := q.Failure
	// A group's lack of memory is a crash like any other, unless a rule is about it.
	if q.IsGroup && class == outOfMemory && !hasRuleFor(q.Spec, q.Settings, class) {
		class = userCode
	}
	q.rule, q.usedTries = RuleFor(q.Spec, q.Settings, class), q.UsedTries(q.Failure)
	if q.Failure != userCode {
		return
	}
	q.usedTries -= min(q.usedTries, uint32(len(q.RuledExitCodes)))
	own, code := q.findExitRule()
	if own == nil {
		return
	}
	q.rule, q.ExitCode, q.usedTries = &apiv1.RecoveryRule{Action: own.Action, Tries: own.Tries}, code, 0
	for _, earlier := range q.RuledExitCodes {
		if covers(own, earlier) {
			q.usedTries++
		}
	}
}

// excuseRequestedExit forgets which node has failed first if the program has asked for a restart by its exit code. That
// speaks against the node neither now nor at a later crash.
func (q *inquiry) excuseRequestedExit() {
	asksByOwnRule := q.ExitCode != 0 && !isStop(q.rule.Action)
	asksByClusterRule := q.Failure == userCode && slices.Contains(q.Settings.GetRequeueExit(), q.JobExitCode)
	if !asksByOwnRule && !asksByClusterRule {
		return
	}
	isFailedFirst := func(e *apiv1.Evidence) bool { return e.Kind == apiv1.Evidence_KIND_FAILED_FIRST }
	q.Case.Evidence = slices.DeleteFunc(slices.Clone(q.Case.Evidence), isFailedFirst)
	q.Diagnosis.Evidence = q.Case.Evidence
}

func hasRuleFor(spec *apiv1.JobSpec, settings *apiv1.Settings, class apiv1.FailureClass) bool {
	return findRule(spec.GetRecovery().GetRules(), class) != nil || findRule(settings.GetRecovery(), class) != nil
}

// ruleSubject says what the chosen rule is about.
func (q *inquiry) ruleSubject() string {
	if q.ExitCode != 0 {
		return fmt.Sprintf("exit code %d", q.ExitCode)
	}
	return ClassNames[q.Failure]
}

func (q *inquiry) hasClusterExitRule() bool {
	return q.Failure == userCode && q.ExitCode == 0 && clusterActionFor(q.Spec, q.Settings, q.JobExitCode) != noAction
}

// followClusterExitRule counts towards no limit, as in Slurm. A script that exits so at once is slowed down instead.
func (q *inquiry) followClusterExitRule() {
	q.Action, q.ExitCode = clusterActionFor(q.Spec, q.Settings, q.JobExitCode), q.JobExitCode
	q.streak().Stalled = 0
	if q.SpecialExit = q.Action == hold; q.SpecialExit {
		q.ActionMessage = fmt.Sprintf("held after exit code %d, as the cluster's requeue_exit_hold says", q.ExitCode)
		return
	}
	spacingS := min(int64(1)<<min(len(q.RuledExitCodes), 7), maxRequeueSpacingS)
	q.DelayS = uint32(max(0, spacingS-q.RanS))
	q.ActionMessage = fmt.Sprintf("exit code %d is in the cluster's requeue_exit", q.ExitCode)
}

// RestartsOnExit reports whether one of a job's exit rules queues it again.
func RestartsOnExit(spec *apiv1.JobSpec) bool {
	return slices.ContainsFunc(spec.GetRecovery().GetExitRules(), func(r *apiv1.ExitRule) bool { return r.Action != fail })
}
