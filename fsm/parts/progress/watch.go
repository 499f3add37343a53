package progress

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/hangs"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/protection"
	"github.com/muster-hpc/muster/fsm/internal/repair"
	"github.com/muster-hpc/muster/fsm/internal/silence"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/proto/suspension"
)

// This file feeds package silence, and carries out what it finds.

const (
	// inspectionNumbers keeps the numbers of Attempt.inspection apart from those of Attempt.hang. Nodes answer both alike.
	inspectionNumbers = 1 << 31
	// signToleranceS allows for rounding, and for the clocks of two nodes.
	signToleranceS = 2
	// harmlessOutageS covers a failover. It explains no long silence, and must not postpone every verdict.
	harmlessOutageS = 20
)

// progressWatcher changes the watch over one running attempt, once. A nil one ignores every event.
type progressWatcher struct {
	m       *Manager
	job     *apiv1.Job
	attempt *apiv1.Attempt
	judge   *silence.Machine
	// These become the attempt's fields of the same names.
	inspection, lastInspection *apiv1.HangReport
}

// StartWatch returns the watch over an attempt that starts now; nil if it gets none.
func StartWatch(v *state.View, a *apiv1.Attempt) *apiv1.ProgressWatch {
	job := v.Job(a.JobId)
	if v.Level() < level.WatchedSilences || job.Spec.Recovery.GetHang() == nil {
		return nil
	}
	before := records.LastStartedBefore(v, a)
	if before.GetNumber() <= job.Status.OldCodeAttempt { // New code may be slower, or show no progress at all.
		before = nil
	}
	earlier := before.GetWatch()
	// An attempt's first saves may be found only after its end. Its start-up then took at most as long as it ran.
	hasSavedUnseen := earlier != nil && earlier.Memory.GetStartupS() == 0 && before.HasSaved
	if hasSavedUnseen && job.Spec.Recovery.Hang.NeedsTwoSignals {
		earlier = proto.CloneOf(earlier)
		earlier.Memory.StartupS = uint32(max(1, records.RanS(before, before.EndTime)))
	}
	// A start that was ended as a hang gets more time the next time, in case it was only slow. A relapse explains it better.
	if v.Level() >= level.RelapsedStarts && earlier.GetMemory().GetHungStart() != nil && blamesFormerSuspect(v, before) {
		earlier = proto.CloneOf(earlier)
		earlier.Memory.HungStart = nil
	}
	if earlier != nil && IsHangExplained(v, before) {
		earlier = proto.CloneOf(earlier)
		silence.ForgetLastVerdict(earlier)
	}
	return silence.Start(earlier, silence.RulesOf(job.Spec, v.Settings()), v.Now().Seconds).Watch
}

// IsHangExplained reports whether an attempt, which may be nil, has hung because of a node: one that has failed a check, or a former
// suspect. The attempt was then not ended by mistake, so a later silence at the same place needs no longer limit.
func IsHangExplained(v *state.View, a *apiv1.Attempt) bool {
	d := a.GetDiagnosis()
	if v.Level() < level.FewerRelapses || d.GetSymptom() != apiv1.FailureClass_FAILURE_CLASS_HANG {
		return false
	}
	hasFailedNode := d.Failure == apiv1.FailureClass_FAILURE_CLASS_HARDWARE && len(d.BlamedNodes) > 0
	return hasFailedNode || blamesFormerSuspect(v, a)
}

func blamesFormerSuspect(v *state.View, a *apiv1.Attempt) bool {
	return slices.ContainsFunc(a.Diagnosis.GetBlamedNodes(), func(name string) bool { return repair.WasSuspect(v, v.NodeByName(name)) })
}

// watch returns nil unless an attempt, which may be nil, runs and is watched.
func (m *Manager) watch(a *apiv1.Attempt) *progressWatcher {
	if a.GetWatch() == nil || a.State != records.AttemptRunning {
		return nil
	}
	job, now := m.State.Job(a.JobId), m.Now().Seconds
	rules := silence.RulesOf(job.Spec, m.State.Settings())
	rules.SkipsStill, rules.SkipsBusy = !permit.IsDue(job.Spec, a, policy.Standstill), !permit.IsDue(job.Spec, a, policy.BusySilence)
	rules.StaleUntil = findTrainerRestart(m.View(), a)
	judge := silence.Load(a.Watch, rules, now)
	wasSuspended := suspension.Holds(a.Suspension) || a.Suspension.GetBeforeMs() != a.Watch.SuspendedMs
	if wasSuspended || isInGrace(records.NoticeOf(a), now) {
		judge.Excuse(now)
		judge.Watch.SuspendedMs = a.Suspension.GetBeforeMs()
	}
	judge.Excuse(a.Notice.GetWithdrawTime().GetSeconds())
	if outage := m.State.Outage(); outage != nil && outage.EndTime.GetSeconds()-outage.StartTime.GetSeconds() > harmlessOutageS {
		judge.Excuse(outage.EndTime.Seconds) // The job may have waited for a controller.
	}
	return &progressWatcher{m: m, job: job, attempt: a, judge: judge, inspection: a.Inspection, lastInspection: a.LastInspection}
}

func isInGrace(n *apiv1.Notice, now int64) bool {
	return n.GetGraceS() > 0 && now >= n.Time.GetSeconds()+int64(n.LeadS)-int64(n.GraceS)
}

// hearReport takes in a node's progress. One node reports for all, so that the load does not grow with the job.
func (w *progressWatcher) hearReport(node uint32, p *logv1.Progressed) {
	if w == nil {
		return
	}
	at := max(cmp.Or(p.LastTime, w.m.Now()).Seconds, w.attempt.StartTime.Seconds)
	step := cmp.Or(p.LastStep, p.Step)
	if isStuck := step == w.attempt.Progress.GetStep(); isStuck && step < w.judge.Watch.Step && !w.hasGlobalSteps() {
		step = 0 // The saves have overtaken a counter that ended with the first epoch.
	}
	if w.hasCounterEnded(p) {
		step = 0
		w.forgetCounter(p.Step)
	}
	w.judge.HearStep(at, step, p.IntervalS)

	watch, hasLoss := w.judge.Watch, p.LossMicros != nil
	speaksForAll := (hasLoss || p.Step > 0) && records.GroupSizeOf(w.job) == 0 && !silence.IsSilent(watch)
	bringsFirstLoss := hasLoss && !watch.ReporterHasLoss
	if speaksForAll && (watch.Reporter == 0 || bringsFirstLoss) {
		watch.Reporter, watch.ReporterHasLoss = node, hasLoss
	}
	if !w.hasGlobalSteps() {
		step = 0
	}
	w.storeSign(step, cmp.Or(p.LastTime, w.m.Now()))
}

// hasCounterEnded reports whether a node's output goes on without steps, so that its highest step is out of date.
func (w *progressWatcher) hasCounterEnded(p *logv1.Progressed) bool {
	return w != nil && !w.hasGlobalSteps() && p.LastTime != nil && p.LastStep == 0 && p.Step > 0
}

// forgetCounter is for a counter that has ended with the first epoch. Only the attempt's saves tell its step from then on.
func (w *progressWatcher) forgetCounter(highest uint64) {
	watch := w.judge.Watch
	if watch.Step > highest {
		return
	}
	watch.Step = 0
	for _, c := range w.m.State.Ledger(w.job.Id) {
		if ledger.IsSavedBy(w.attempt, c) {
			watch.Step = max(watch.Step, c.Step)
		}
	}
}

// hearSave takes in a checkpoint of the attempt. Its time comes from a file server's clock, and so counts only within
// the last scan.
func (w *progressWatcher) hearSave(at *timestamppb.Timestamp, step uint64) {
	if w == nil {
		return
	}
	now, maxAgeS := w.m.Now(), silence.ScanIntervalS(w.job.Spec, w.m.State.Settings())
	// The first save may have waited a scan for late ranks. If it comes with the second, their distance must survive.
	if w.judge.Watch.FirstSignTime == nil && w.job.Spec.Recovery.GetHang().GetNeedsTwoSignals() {
		maxAgeS *= 2
	}
	earliest := max(now.Seconds-maxAgeS, w.attempt.StartTime.Seconds)
	w.judge.HearSave(min(max(cmp.Or(at, now).Seconds, earliest), now.Seconds), step)
	if w.attempt.Progress.GetStep() > 0 && w.hasGlobalSteps() { // The reported steps give the rate, and saves may count differently.
		step = 0
	}
	w.storeSign(step, cmp.Or(at, now))
}

// review answers the leader's review: it opens an inspection that is due, or concludes one that is overdue.
func (w *progressWatcher) review() {
	if w == nil {
		return
	}
	if hang := w.attempt.Hang; w.m.State.Level() >= level.LateCollectiveCounts && hangs.IsOpen(hang) && hang.StepId == nil {
		return // The verdict is made.
	}
	watch := w.judge.Watch
	if due := cmp.Or(w.inspection.GetDeadline(), watch.ReviewTime); due == nil || records.Later(due, w.m.Now()) {
		return
	}
	if w.inspection != nil {
		w.conclude()
		return
	}
	if w.judge.Review() {
		before := &apiv1.HangReport{Number: inspectionNumbers + watch.Inspections}
		w.inspection = hangs.Open(w.m.View(), before, nil, records.PresentNodes(w.attempt, w.attempt.Placement), "")
		watch.Inspections++
		watch.Reporter, watch.ReporterHasLoss = 0, false // The steps may go on elsewhere.
	}
	w.store()
}

// RescheduleWatch follows a change of the job's policy. a may be nil.
func (m *Manager) RescheduleWatch(a *apiv1.Attempt) {
	if w := m.watch(a); w != nil {
		w.judge.Reschedule()
		w.store()
	}
}

// takeAnswer takes in a node's part of the open inspection.
func (w *progressWatcher) takeAnswer(n *apiv1.Node, part *logv1.HangInspected) {
	if w == nil || w.inspection.GetNumber() != part.Number || !slices.Contains(w.inspection.GetUnanswered(), n.Number) {
		return
	}
	if isOldAgent := part.Work == nil; isOldAgent && n.Number == w.attempt.Placement.Groups[0].Nodes[0] {
		w.leaveToFirstNode()
		return
	}
	w.inspection = hangs.Merge(w.inspection, n, part)
	w.judge.Watch.Answers = silence.AddWork(w.judge.Watch.Answers, n.Spec.Name, part.Work)
	if len(w.inspection.Unanswered) == 0 {
		w.conclude()
	} else {
		w.store()
	}
}

// leaveToFirstNode ends the watch. An agent of an older release applies its own timeout, and would take a warning in the
// output for progress.
func (w *progressWatcher) leaveToFirstNode() {
	w.m.TouchAttempt(w.m.ChangeAttempt(w.attempt, func(a *apiv1.Attempt) {
		a.Watch, a.Inspection, a.LastInspection = nil, nil, nil
	}))
	w.judge.Watch.NeedsPerson = false
	w.followIntervention()
}

// conclude judges the attempt by the answers at hand.
func (w *progressWatcher) conclude() {
	watch, report := w.judge.Watch, hangs.Complete(w.m.View(), w.inspection)
	isScript := func(step *apiv1.Step) bool { return step.Id == state.BatchStep }
	verdict := w.judge.Judge(silence.Inspection{
		LastSign:    report.LastTime.GetSeconds(),
		Work:        watch.Answers,
		Steps:       slices.DeleteFunc(slices.Collect(records.WithoutServices(w.m.View(), w.m.State.AttemptSteps(w.job.Id, w.attempt.Number))), isScript),
		Nodes:       len(records.PresentNodes(w.attempt, w.attempt.Placement)),
		Unanswered:  len(report.Unanswered),
		AwaitsGroup: awaitsRestartedGroup(w.m.View(), w.attempt),
		Permit: func(kind apiv1.FindingKind, evidence string) (mayEnd bool) {
			w.attempt, mayEnd = permit.Action(w.m.Tx, w.attempt, kind, evidence)
			return mayEnd
		},
	})
	report.LastTime, report.Message = watch.LastSignTime, cmp.Or(verdict, watch.WarningMessage)
	asksNCCL := w.m.State.Level() >= level.LateCollectiveCounts && watch.Answers.GetOffersCollectiveCounts()
	watch.Answers, w.inspection, w.lastInspection = nil, nil, report
	if verdict == "" {
		w.store()
		return
	}
	report.Number = w.attempt.Hang.GetNumber() + 1
	if watch.Step > 0 {
		report.Message += fmt.Sprintf("; the last training step was %d", watch.Step)
	}
	if asksNCCL { // The nodes are inspected once more, now as those of a job that is known to hang.
		w.m.inspectHang(w.m.ChangeAttempt(w.attempt, func(a *apiv1.Attempt) { a.Watch, a.Inspection = watch, nil }), nil, report.Message)
		return
	}
	w.m.endHungTasks(w.m.ChangeAttempt(w.attempt, func(a *apiv1.Attempt) { a.Watch, a.Hang = watch, report }))
}

// noteTimeout records since when the first node has heard nothing. since is nil from an agent of an older release.
func (w *progressWatcher) noteTimeout(since *timestamppb.Timestamp) {
	if w != nil && since.IsValid() {
		w.judge.Watch.TimedOutSince = since
		w.store()
	}
}

// overruleTimeout reports whether the attempt has shown progress that its first node did not know of when the job's own
// timeout ran out. It then drops the hang report.
func (w *progressWatcher) overruleTimeout() bool {
	if w == nil || w.attempt.Watch.TimedOutSince == nil {
		return false
	}
	watch, report := w.judge.Watch, w.attempt.Hang
	lastSign := max(report.LastTime.GetSeconds(), watch.LastSignTime.GetSeconds())
	if lastSign <= watch.TimedOutSince.Seconds+signToleranceS {
		return false
	}
	watch.TimedOutSince = nil
	watch.Inspections = max(watch.Inspections, report.Number) // A node answers each number only once.
	w.judge.HearStep(lastSign, 0, 0)
	w.attempt = w.m.ChangeAttempt(w.attempt, func(a *apiv1.Attempt) { a.Hang = nil })
	w.store()
	return true
}

// store writes the watch, and tells nodes and people of its changes.
func (w *progressWatcher) store() {
	old, watch := w.attempt.Watch, w.judge.Watch
	if !silence.IsSilent(watch) {
		w.lastInspection = nil
	}
	a := w.m.ChangeAttempt(w.attempt, func(a *apiv1.Attempt) {
		a.Watch, a.Inspection, a.LastInspection = watch, w.inspection, w.lastInspection
	})
	// The first node measures a job's own timeout, and needs every sign. One in a minute shows the others what trains.
	oldSign, sign := old.LastSignTime.GetSeconds(), watch.LastSignTime.GetSeconds()
	hasNewReporter := old.Reporter != watch.Reporter || old.ReporterHasLoss != watch.ReporterHasLoss
	hasNewOrders := hasNewReporter || old.Phase != watch.Phase || old.Inspections != watch.Inspections ||
		hangs.IsOpen(w.attempt.Inspection) != hangs.IsOpen(a.Inspection)
	if hasNewOrders || oldSign/progressEveryS != sign/progressEveryS {
		w.m.TouchAttempt(a)
	} else if oldSign != sign {
		w.m.State.Touch(a.Placement.Groups[0].Nodes[0])
	}
	if watch.IsAnnounced && !old.IsAnnounced {
		w.announce()
	}
	w.followIntervention()
}

// announce writes a warning into the job's output, and sends an event about a silence.
func (w *progressWatcher) announce() {
	message, hang := silence.UnrecognisedMessage, w.job.Spec.Recovery.GetHang()
	if silence.IsSilent(w.judge.Watch) {
		message = w.describeWarning()
		notify.JobQuiet(w.m.Tx, w.job, message)
	} else if hang.GetTimeoutS() > 0 {
		return // That timeout also ends a job without signs.
	}
	// The progress file may be the output, and a job's own pattern may match any line.
	hasOwnPattern := !slices.Contains([]string{"", "auto", "none"}, hang.GetProgressPattern())
	if mayBeMisread := hasOwnPattern || hang.GetFile() != ""; !mayBeMisread {
		w.m.Notices.WriteWarning(w.job, message)
	}
}

func (w *progressWatcher) describeWarning() string {
	return fmt.Sprintf("%s; for its stacks, run: muster postmortem %d", w.judge.Watch.WarningMessage, w.job.Id)
}

// followIntervention calls a person, unless the job waits for one already, and withdraws the call.
func (w *progressWatcher) followIntervention() {
	job := w.m.State.Job(w.job.Id)
	switch needsPerson := w.judge.Watch.NeedsPerson; {
	case needsPerson && job.Status.Intervention == nil:
		message := w.describeWarning()
		w.m.ChangeJob(job, func(s *apiv1.JobStatus) {
			s.Intervention = &apiv1.Intervention{Kind: records.InterventionNoProgress, Message: message, Time: w.m.Now()}
		})
	case !needsPerson && job.Status.Intervention.GetKind() == records.InterventionNoProgress:
		w.m.ChangeJob(job, func(s *apiv1.JobStatus) { s.Intervention = nil })
	}
}

// hasGlobalSteps reports whether the reported steps can give a rate. A counter within an epoch cannot.
func (w *progressWatcher) hasGlobalSteps() bool {
	return w.attempt.FirstTrainingStep > 0 || records.GroupSizeOf(w.job) > 0
}

// storeSign stores the watch after a sign of progress, and gives the warnings that are due. step may be 0. No attempt
// has a watch below level.ObservedProtection.
func (w *progressWatcher) storeSign(step uint64, at *timestamppb.Timestamp) {
	watch := w.judge.Watch
	slowdown := protection.MeasureRate(watch.Memory, w.job.Status, step, at.AsTime().UnixMilli())
	// The answers are derived once a minute, however many nodes report.
	var warnings []string
	if watch.LastSignTime.GetSeconds()/progressEveryS != w.attempt.Watch.LastSignTime.GetSeconds()/progressEveryS {
		warnings = protection.Announce(w.m.View(), w.job, watch.Memory)
	}
	w.store()
	for _, warning := range warnings {
		w.m.Notices.WriteWarning(w.job, warning)
	}
	if slowdown != "" && policy.Applies(w.job.Spec) {
		w.m.Notices.Warn(w.m.State.Attempt(w.job.Id, w.attempt.Number), apiv1.AttemptWarning_KIND_SLOW_STEPS, slowdown)
	}
}
