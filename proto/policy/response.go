package policy

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// Acts reports whether a finding of a kind leads to its action. spec may be nil.
func Acts(spec *apiv1.JobSpec, kind apiv1.FindingKind) bool { return ResponseTo(spec, kind) == Act }

// Watches reports whether a detector has to look for findings of a kind. spec may be nil.
func Watches(spec *apiv1.JobSpec, kind apiv1.FindingKind) bool { return ResponseTo(spec, kind) >= Warn }

// Observes reports whether a job, which may be nil, only records what its policy would do.
func Observes(spec *apiv1.JobSpec) bool {
	return spec.GetRecovery().GetPolicy().GetObserves() && !spec.Recovery.GetAutoResume()
}

// Applies reports whether a job, which may be nil, acts on its policy or observes. Muster reads the output of such a job, and looks for
// its saves. That changes nothing, so no rule turns it off.
func Applies(spec *apiv1.JobSpec) bool { return spec.GetRecovery().GetAutoResume() || Observes(spec) }

// IsJudged reports whether the leader judges the trainings of a job, which may be nil. A job that was submitted
// below feature level 14 keeps the rules of its time.
func IsJudged(spec *apiv1.JobSpec) bool {
	isScript := spec.GetKind() == apiv1.JobKind_JOB_KIND_BATCH
	return isScript && Applies(spec) && spec.Recovery.Trainings != apiv1.Trainings_TRAININGS_UNSPECIFIED
}

// ResponseTo returns what follows a finding of a kind in a job, which may be nil.
func ResponseTo(spec *apiv1.JobSpec, kind apiv1.FindingKind) apiv1.Response {
	chosen := min(findRule(spec.GetRecovery().GetPolicy().GetRules(), kind), mostByOptions(spec, kind))
	switch {
	case !Applies(spec):
		return min(withoutPolicy(spec, kind), mostByOptions(spec, kind))
	case !Observes(spec):
		return chosen
	case spec.Recovery.IsPartitionDefault: // Its owner has not asked for that, so the job's other options keep their effects.
		return max(min(chosen, Warn), min(withoutPolicy(spec, kind), mostByOptions(spec, kind)))
	case kind == SuspectNode || kind == LostSaves: // --requeue does as much, and that touches no file or process.
		return min(chosen, max(Warn, withoutPolicy(spec, kind)))
	}
	return min(chosen, Warn)
}

// findRule falls back on what --auto-resume did before policies were stored.
func findRule(rules []*apiv1.FindingRule, kind apiv1.FindingKind) apiv1.Response {
	for _, rule := range rules {
		if rule.Finding == kind {
			return rule.Response
		}
	}
	if kind == UnfinishedRun {
		return Warn
	}
	return Act
}

// mostByOptions returns the strongest response that the options which turn an action off leave.
func mostByOptions(spec *apiv1.JobSpec, kind apiv1.FindingKind) apiv1.Response {
	switch {
	case kind == FailedStep && spec.GetRecovery().GetIgnoreStepFailures(),
		kind == NaNWeights && spec.GetCheckpoint().GetAcceptNan():
		return Warn
	case (kind == BadSave || kind == StalePointer) && spec.GetCheckpoint().GetLeaveInPlace():
		return Off
	}
	return Act
}

// withoutPolicy returns what a job's other options order. Most of these findings arise only with the option that declares them.
func withoutPolicy(spec *apiv1.JobSpec, kind apiv1.FindingKind) apiv1.Response {
	hang := spec.GetRecovery().GetHang()
	switch kind {
	case FailureLine, SuspectNode, BadSave, StalePointer, OldSave:
		return Act
	case Standstill, BusySilence, Timeout, NaNLoss:
		// Under a policy that observes, hang detection is on although no option has asked for it.
		if isOnlyObserved := Observes(spec) && hang.GetNeedsTwoSignals(); !isOnlyObserved {
			return Act
		}
	case LostSaves:
		if spec.GetCheckpoint().GetFromJobId() != 0 {
			return Act
		}
	case NaNWeights:
		return Warn
	}
	return Off
}
