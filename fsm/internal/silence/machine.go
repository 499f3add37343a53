package silence

import (
	"cmp"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	starting = apiv1.ProgressWatch_PHASE_STARTING
	training = apiv1.ProgressWatch_PHASE_TRAINING
	quiet    = apiv1.ProgressWatch_PHASE_QUIET
	finished = apiv1.ProgressWatch_PHASE_FINISHED
)

// sameSignS is how far apart two nodes may hear of one step, or the files of one save may be written.
const sameSignS = 5

// Machine is the watch over one attempt at one moment. Its methods change Watch, which is a copy of its own.
type Machine struct {
	Watch *apiv1.ProgressWatch
	rules Rules
	now   int64
}

// Start begins the watch over an attempt. before is the watch over the last attempt that ran the same code, or nil.
func Start(before *apiv1.ProgressWatch, rules Rules, now int64) *Machine {
	memory := cmp.Or(proto.CloneOf(before.GetMemory()), &apiv1.ProgressMemory{})
	if before.GetPhase() == finished { // The restart may have nothing left to train.
		memory.StartupS = 0
	}
	watch := &apiv1.ProgressWatch{Phase: starting, SilentSince: stamp(now), WatchedSince: stamp(now), Memory: memory}
	m := &Machine{Watch: watch, rules: rules, now: now}
	m.scheduleReview()
	return m
}

// Load continues a stored watch.
func Load(watch *apiv1.ProgressWatch, rules Rules, now int64) *Machine {
	return &Machine{Watch: proto.CloneOf(watch), rules: rules, now: now}
}

// IsSilent reports whether a watch, which may be nil, has found that the signs have stopped.
func IsSilent(watch *apiv1.ProgressWatch) bool {
	return watch.GetPhase() == quiet || watch.GetPhase() == finished
}

// HearStep takes in a training step or a heartbeat. step and intervalS are 0 if they are not known.
func (m *Machine) HearStep(at int64, step uint64, intervalS uint32) {
	w := m.Watch
	if isLatest := at+sameSignS >= w.LastSignTime.GetSeconds(); isLatest || step > w.Step {
		w.Step = cmp.Or(step, w.Step)
	}
	w.Memory.StepIntervalS = cmp.Or(intervalS, w.Memory.StepIntervalS)
	m.hear(at)
}

// HearSave takes in a complete checkpoint.
func (m *Machine) HearSave(at int64, step uint64) {
	w := m.Watch
	if gapS := at - w.SilentSince.Seconds; m.hasSigns() && gapS > sameSignS {
		// The interval falls slowly, because programs make extra saves between their regular ones.
		w.Memory.SaveIntervalS = max(uint32(gapS), w.Memory.SaveIntervalS/4*3)
	}
	w.Step = max(w.Step, step)
	m.hear(at)
}

func (m *Machine) hear(at int64) {
	w := m.Watch
	at = min(at, m.now)
	if isStale := m.rules.StaleUntil != 0 && at <= m.rules.StaleUntil; isStale {
		return
	}
	if IsSilent(w) && at <= w.LastSignTime.GetSeconds()+sameSignS {
		return // It is a late report of the sign with which the silence began.
	}
	m.learnFromSilence(uint32(max(0, at-w.SilentSince.Seconds)))
	w.Phase = training
	w.FirstSignTime = cmp.Or(w.FirstSignTime, stamp(at))
	w.LastSignTime = stamp(max(at, w.LastSignTime.GetSeconds()))
	w.SilentSince = stamp(max(at, w.SilentSince.Seconds))
	w.WatchedSince = w.SilentSince
	w.Work, w.LongestStillS = nil, 0
	w.WarningMessage, w.IsAnnounced, w.NeedsPerson = "", false, false
	m.scheduleReview()
}

// learnFromSilence remembers a silence that has turned out to be sound.
func (m *Machine) learnFromSilence(lastedS uint32) {
	memory := m.Watch.Memory
	switch {
	case !m.hasSigns():
		memory.StartupS = max(memory.StartupS, lastedS, 1)
		memory.HungStart = nil
	case m.Watch.Phase == quiet && m.Watch.WatchedSince != nil:
		memory.LongestQuietS = max(memory.LongestQuietS, lastedS)
		memory.LongestStillS = max(memory.LongestStillS, m.Watch.LongestStillS)
	}
}

// Excuse takes in that the attempt could not be expected to make progress until some time.
func (m *Machine) Excuse(until int64) {
	m.Watch.SilentSince = stamp(max(until, m.Watch.SilentSince.Seconds))
}

// Review is called at the review time. It reports whether the nodes are to be inspected.
func (m *Machine) Review() (inspects bool) {
	isOverdue := m.silentS() >= m.limits().warnS
	if isOverdue && !m.expectsSigns() {
		m.Watch.IsAnnounced = true // The owner learns once that nothing is watched.
	}
	m.scheduleReview()
	return isOverdue && m.expectsSigns()
}

// Inspection is what the nodes of an attempt have answered.
type Inspection struct {
	// LastSign is the last sign on any node; 0 if there was none.
	LastSign int64
	// Work sums up the answers; see AddWork. It is nil if there was none.
	Work              *apiv1.WorkSigns
	Nodes, Unanswered int
	// Steps are those that srun has created in the attempt.
	Steps []*apiv1.Step
	// AwaitsGroup is set if a replica group has restarted and shown no progress since. The training has not finished then.
	AwaitsGroup bool
	// Permit is asked whether a verdict ends the attempt.
	Permit func(kind apiv1.FindingKind, evidence string) bool
}

// Judge takes in a complete inspection. It returns why the attempt is to be ended as hung; empty if it is not.
func (m *Machine) Judge(found Inspection) (verdict string) {
	w := m.Watch
	defer m.muteIfAsked()
	if found.LastSign > w.LastSignTime.GetSeconds() {
		m.hear(found.LastSign)
	}
	if found.Work.GetExcuseMessage() != "" {
		m.Excuse(m.now)
	}
	defer m.scheduleReview()
	limits := m.limits()
	if m.silentS() < limits.warnS {
		return ""
	}
	wasWarned := w.Phase == quiet
	m.noteWork(found)
	seemsFinished := m.hasFinished() || m.hasCompletedTraining(found.Steps) || m.hasOnlyServersLeft(found.Steps)
	if seemsFinished && !found.AwaitsGroup {
		m.noteFinished(limits)
		return ""
	}
	w.Phase = quiet
	if wasWarned && m.rules.Decides && m.isEnded(found, limits) {
		m.rememberVerdict(limits)
		return m.describeSilence()
	}
	w.IsAnnounced = w.IsAnnounced || m.silentS() >= limits.announceS || m.stillS() >= limits.warnS+limits.usualStillS
	w.NeedsPerson = m.rules.TimeoutS == 0 && (w.NeedsPerson || m.silentS() >= limits.personS)
	w.WarningMessage = m.describeSilence() + m.describeLimits(limits) + m.describeNow()
	return ""
}

// isEnded puts each limit that has run out before the job's policy.
func (m *Machine) isEnded(found Inspection, limits limits) bool {
	if !m.rules.SkipsStill && m.untilStillVerdictS(limits) <= 0 {
		if found.Permit(policy.Standstill, m.describeSilence()) {
			return true
		}
		m.rules.SkipsStill = true
	}
	if !m.rules.SkipsBusy && m.watchedS() >= limits.workingS {
		if found.Permit(policy.BusySilence, m.describeSilence()) {
			return true
		}
		m.rules.SkipsBusy = true
	}
	return false
}

func (m *Machine) muteIfAsked() {
	if m.rules.IsMute {
		m.Watch.IsAnnounced, m.Watch.NeedsPerson = false, false
	}
}

// Reschedule is for rules that have changed.
func (m *Machine) Reschedule() { m.scheduleReview() }

// noteWork stores what the nodes show, unless the cluster itself may be the reason for the silence.
func (m *Machine) noteWork(found Inspection) {
	w := m.Watch
	if obstacle := found.describeObstacle(); obstacle != "" {
		w.Work, w.WatchedSince = &apiv1.WorkSigns{Message: obstacle}, nil
		return
	}
	w.Work, w.WatchedSince = found.Work, cmp.Or(w.WatchedSince, stamp(m.now))
	if slices.ContainsFunc(found.Steps, m.isSlowToStart) {
		w.Work = &apiv1.WorkSigns{Verdict: working, Message: "an srun is being prepared"}
	}
	if m.rules.AloneS > 0 && w.Work != nil && slices.ContainsFunc(found.Steps, hasLostTask) {
		w.Work.ShowsError = true
	}
	w.LongestStillS = max(w.LongestStillS, uint32(m.stillS()))
}

// hasFinished stays true until the next sign, because a restarted agent no longer knows which processes have trained.
func (m *Machine) hasFinished() bool {
	work := m.Watch.Work
	haveTrainersExited := m.hasSigns() && work.GetHasExitedTrainers() && !work.GetHasLiveTrainers()
	return haveTrainersExited || m.Watch.Phase == finished
}

// noteFinished tells of a script that idles for long, because a launcher that has lost its workers looks the same.
func (m *Machine) noteFinished(limits limits) {
	w := m.Watch
	w.Phase, w.WarningMessage = finished, ""
	if w.NeedsPerson = m.rules.TimeoutS == 0 && m.stillS() >= limits.personS; w.NeedsPerson {
		w.IsAnnounced, w.WarningMessage = true, m.describeIdling()+m.describeNow()
	}
}

// untilVerdictS returns the least time after which the attempt can be found to hang.
func (m *Machine) untilVerdictS(limits limits) int64 {
	untilS := int64(math.MaxInt64)
	if !m.rules.SkipsStill {
		untilS = m.untilStillVerdictS(limits)
	}
	if !m.rules.SkipsBusy {
		untilS = min(untilS, limits.workingS-m.watchedS())
	}
	return untilS
}

func (m *Machine) untilStillVerdictS(limits limits) int64 {
	// The longer a silent job has worked, the longer a lull it may have.
	neededS := max(limits.standstillS, m.watchedS()/lullShare)
	return max(limits.stillS-m.watchedS(), neededS-m.stillS())
}

// scheduleReview sets the next time at which an inspection can change something. The pauses grow with the silence.
func (m *Machine) scheduleReview() {
	w, limits := m.Watch, m.limits()
	if !m.expectsSigns() && w.IsAnnounced {
		w.ReviewTime = nil
		return
	}
	if !IsSilent(w) || m.silentS() < limits.warnS {
		w.ReviewTime = stamp(w.SilentSince.Seconds + limits.warnS)
		return
	}
	waitS := min(max(m.rules.StillS, m.silentS()/2), maxReviewPauseS)
	if w.WatchedSince == nil { // A node may only have been late, and nothing counts until it answers.
		waitS = min(waitS, m.silentS()/3)
	} else if w.Phase == quiet && m.rules.Decides {
		waitS = min(waitS, m.untilVerdictS(limits))
	}
	if untilPersonS := limits.personS - m.silentS(); untilPersonS > 0 {
		waitS = min(waitS, untilPersonS)
	}
	w.ReviewTime = stamp(m.now + max(waitS, minReviewPauseS, min(m.silentS()/20, maxReviewPauseS)))
}

func (m *Machine) hasSigns() bool { return m.Watch.FirstSignTime != nil }

// expectsSigns reports whether this attempt or an earlier one has shown that the job is a training.
func (m *Machine) expectsSigns() bool { return m.Watch.Memory.StartupS > 0 }

func (m *Machine) silentS() int64 { return m.now - m.Watch.SilentSince.Seconds }

// watchedS is the part of the silence that counts towards a verdict.
func (m *Machine) watchedS() int64 {
	if m.Watch.WatchedSince == nil {
		return 0
	}
	return min(m.silentS(), m.now-m.Watch.WatchedSince.Seconds)
}

// stillS is the part of the watched silence for which no node has worked.
func (m *Machine) stillS() int64 { return min(m.watchedS(), int64(m.Watch.Work.GetStillS())) }

func stamp(seconds int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: seconds} }
