package liveness

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// stuckCleanupAfter is how long a node that answers may take to confirm its cleanup before a person is called. Its tasks may be
// blocked in the kernel. It is twice the default time limit of an epilog.
const stuckCleanupAfter = 10 * time.Minute

// reviewAttempts looks, twice a lease, for attempts that have waited too long for their nodes: for evidence, or for proof of cleanup.
func (p *pass) reviewAttempts() {
	t := p.tracker
	nodesHadTimeToReport := p.at.Sub(t.termBegan) >= p.timing.Deadline()
	if p.at.Before(t.nextReview) || !nodesHadTimeToReport {
		return
	}
	t.nextReview = p.at.Add(p.timing.Lease / 2)
	onLostNodes := p.findWorkOnLostNodes()
	for a := range p.view.LiveAttempts() {
		status := p.view.Job(a.JobId).Status
		known := status.Intervention
		if kind := known.GetKind(); kind == apiv1.Intervention_KIND_FAILING_STARTS || kind == apiv1.Intervention_KIND_NO_PROGRESS {
			known = nil // Unfenced nodes take its place.
		}
		unfenced := onLostNodes[a]
		if a.State == apiv1.AttemptState_ATTEMPT_STATE_ENDING {
			unfenced = p.findUnfencedNodes(a, known.GetNodes())
		}
		isAboutOther := known != nil && (known.Kind != apiv1.Intervention_KIND_UNFENCED_NODES || known.Attempt != a.Number)
		hasChanged := !isAboutOther && !slices.Equal(unfenced, known.GetNodes())
		if hasChanged || p.hasReachedReviewTime(status, a) || p.hasOverdueDiagnosis(a) || p.hasOverdueProgress(a) || p.hasRecovered(status, a) {
			review := &logv1.ReviewAttempt{JobId: a.JobId, Attempt: a.Number, Unfenced: unfenced}
			p.Decisions = append(p.Decisions, Decision{Command: &logv1.Command{Op: &logv1.Command_ReviewAttempt{ReviewAttempt: review}}})
		}
	}
}

func (p *pass) hasReachedReviewTime(status *apiv1.JobStatus, a *apiv1.Attempt) bool {
	isRunning := a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING
	due := cmp.Or(a.Drill.GetDeadline(), status.ReviewTime)
	return isRunning && due != nil && p.at.After(clustertime.ToLocal(due.AsTime()))
}

// hasRecovered reports whether an interrupted job has run long enough for webhooks to hear that it is back.
func (p *pass) hasRecovered(status *apiv1.JobStatus, a *apiv1.Attempt) bool {
	series := status.Interruptions
	isRunning := a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING && a.Suspension.GetSince() == nil
	if series == nil || series.RecoverTime != nil || !isRunning {
		return false
	}
	awaitsProgress := series.ExpectsProgress && a.Progress == nil && !a.HasSaved
	steadyAt := clustertime.ToLocal(a.StartTime.AsTime()).Add(time.Duration(series.SteadyS) * time.Second)
	return !awaitsProgress && p.at.After(steadyAt)
}

// hasOverdueProgress reports whether a silence is to be inspected, or its inspection has waited long enough.
func (p *pass) hasOverdueProgress(a *apiv1.Attempt) bool {
	due := cmp.Or(a.Inspection.GetDeadline(), a.Watch.GetReviewTime())
	isRunning := a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING && a.Suspension.GetSince() == nil
	return isRunning && due != nil && p.at.After(clustertime.ToLocal(due.AsTime()))
}

func (p *pass) hasOverdueDiagnosis(a *apiv1.Attempt) bool {
	isOverdue := func(d *apiv1.Diagnosis) bool {
		return d.GetDeadline() != nil && p.at.After(clustertime.ToLocal(d.Deadline.AsTime()))
	}
	if p.tracker.IsMassOutage() && !p.tracker.hasOutlastedPause(p.timing, p.at) {
		return false
	}
	hasOverdueHang := a.Hang.GetDeadline() != nil && p.at.After(clustertime.ToLocal(a.Hang.Deadline.AsTime()))
	return hasOverdueHang || isOverdue(a.Diagnosis) ||
		slices.ContainsFunc(a.UndiagnosedSteps, func(id uint32) bool { return isOverdue(p.view.Step(a.JobId, a.Number, id).GetDiagnosis()) })
}

// findWorkOnLostNodes returns the running attempts that nothing but a person can take off their lost nodes, with those nodes.
func (p *pass) findWorkOnLostNodes() map[*apiv1.Attempt][]uint32 {
	found := map[*apiv1.Attempt][]uint32{}
	for _, n := range p.absent {
		for a := range p.view.NodeAttempts(n.Number) {
			runsThere := a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING && p.isLiveOn(a, n.Number) && slices.Contains(a.Unaccounted, n.Number)
			if isUp(n.Node) || selfFences(p.view, a) || !runsThere {
				continue
			}
			isKnown := slices.Contains(p.view.Job(a.JobId).Status.Intervention.GetNodes(), n.Number)
			if isKnown || !p.mayYetSelfFence(a, n.Node) {
				found[a] = append(found[a], n.Number)
			}
		}
	}
	return found
}

// findUnfencedNodes returns the nodes whose cleanup of an ended attempt will not be confirmed without a person. The known ones stay
// among them, because a new leader counts silence from the start of its term.
func (p *pass) findUnfencedNodes(a *apiv1.Attempt, known []uint32) (unfenced []uint32) {
	if a.FinalState == apiv1.JobState_JOB_STATE_CANCELLED || a.FinalState == apiv1.JobState_JOB_STATE_COMPLETED {
		return nil
	}
	waited, patience := p.at.Sub(clustertime.ToLocal(a.EndTime.AsTime())), p.patienceWithSilence(a)
	isStuck := a.Diagnosis.GetDeadline() == nil && waited >= stuckCleanupAfter+2*time.Duration(p.view.Settings().GetPrologTimeoutS())*time.Second
	for _, number := range a.Unaccounted {
		n := p.view.Node(number)
		isSilent := waited >= patience && p.tracker.SilenceOf(n, p.at) >= patience && !p.mayYetSelfFence(a, n)
		if isStuck || isSilent || slices.Contains(known, number) {
			unfenced = append(unfenced, number)
		}
	}
	slices.Sort(unfenced)
	return unfenced
}

// patienceWithSilence is the time in which a silent node's cleanup is confirmed if anything can confirm it.
func (p *pass) patienceWithSilence(a *apiv1.Attempt) time.Duration {
	patience := p.timing.Deadline()
	if selfFences(p.view, a) { // The pause of a mass outage, the node's last extension, and that of a witness that has rebooted.
		patience += 3 * p.timing.extension()
	}
	if p.view.Settings().GetPowerFence() != "" {
		patience += 2 * PowerFenceTimeout(p.view)
	}
	return patience
}
