package diagnosis

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/repair"
	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// recentFailures is how many unexplained failures a node's failing first is remembered for. Over a longer time, sound nodes of a
// small job would fail first twice by chance.
const recentFailures = 4

// OfAttempt returns the case of an attempt that has ended. found has its symptom and evidence.
func OfAttempt(v *state.View, a *apiv1.Attempt, found *apiv1.Diagnosis) Case {
	job := v.Job(a.JobId)
	c := Case{
		Spec: job.Spec, Settings: v.Settings(), Symptom: found.Symptom, Message: a.EndSentence, Evidence: found.Evidence,
		Nodes: len(a.Placement.Epochs), HasStarted: a.StartTime != nil, Progress: progressOfAttempt(v, job, a),
		History: historyOf(diagnosesOfAttempts(v, a)), Level: v.Level(), Now: v.Now(),
		ResumedLocally: a.LocalResume != nil, IsThorough: found.IsThorough, Trial: job.Status.CheckpointTrial,
	}
	if MayFollowMemoryRule(v, job.Spec, c.Symptom) && a.BadOutput == nil && wasKilledForMemory(FailedStep(v, a)) {
		c.Symptom = outOfMemory
	}
	if resumes.HasFailedOnBadSave(v, a) { // It would have failed on any node.
		c.Evidence = slices.DeleteFunc(slices.Clone(c.Evidence), func(e *apiv1.Evidence) bool {
			return e.Kind == apiv1.Evidence_KIND_FAILED_FIRST
		})
	}
	c.WasSuspect, c.Neighbors = suspectsOfLate(v, found), listNeighbors(v, a, c.Evidence)
	c.RanS = a.EndTime.GetSeconds() - a.StartTime.GetSeconds()
	c.UsedTries = func(class apiv1.FailureClass) uint32 { return UsedTries(job.Status, class) }
	c.Streak = cmp.Or(proto.CloneOf(job.Status.Streak), &apiv1.FailureStreak{})
	c.Streak.Stalled = job.Status.StalledRestarts

	candidates := checkpoint.Candidates(v.Ledger(job.Id), job.Spec.Checkpoint)
	resumed := cmp.Or(a.LocalResume, a.Resume).GetStep()
	c.SavedStep = a.LocalResume.GetStep()
	if len(candidates) > 0 {
		c.SavedStep = max(c.SavedStep, candidates[0].Step)
	}
	c.FailedToResume = resumed > 0 && resumed == c.SavedStep && a.Progress.GetStep() <= resumed
	// HasSaved is never set below level.VerifiedResumes.
	c.SavedWithoutStep = a.HasSaved && len(candidates) > 0 && c.SavedStep == 0 && a.FirstTrainingStep == 0
	c.SavedUnverified = hasUnverifiedSave(v, a)
	isOlder := func(e *apiv1.Checkpoint) bool {
		savesOnlyWeights := v.Level() >= level.OutlastedOutages && candidates[0].WeightsOnly && a.LocalResume == nil
		canBeChosen := e.FoundDirectory == ""
		return canBeChosen && e.Step < resumed && (!e.WeightsOnly || savesOnlyWeights)
	}
	if i := slices.IndexFunc(candidates, isOlder); i >= 0 {
		c.Older = candidates[i]
	}
	if prior := v.Attempt(job.Id, a.Number-1); prior.GetStartTime() != nil {
		c.PriorRanS, c.PriorError = ranS(v, prior), prior.FirstError
	}
	if v.Level() >= level.Policies && c.FailedToResume {
		c.SaverError = v.Attempt(job.Id, cmp.Or(a.LocalResume, a.Resume).Attempt).GetFirstError()
	}
	if IsOpen(found) { // Otherwise the attempt is only just ending, and the status has an earlier exit code.
		failed := FailedStep(v, a)
		c.Error = firsterrors.OfAttempt(v, a, failed)
		c.TaskExitCode, c.JobExitCode = failed.GetFirstFailure().GetCode(), job.Status.ExitCode
	}
	if c.HasStarted && v.Level() >= level.OutlastedOutages {
		c.describeStart(v, job, a)
	}
	if jobroles.HasOnlyServices(job.Spec) {
		c.describeService(v, a)
	}
	return c
}

// HasProgressed reports whether an attempt that has ended has got its job further.
func HasProgressed(v *state.View, a *apiv1.Attempt) bool {
	return progressOfAttempt(v, v.Job(a.JobId), a) != NoProgress
}

func suspectsOfLate(v *state.View, found *apiv1.Diagnosis) map[string]bool {
	set := map[string]bool{}
	for _, e := range found.Evidence {
		set[e.Node] = repair.WasSuspect(v, v.NodeByName(e.Node))
	}
	return set
}

// neighborsFromNodes is the size from which a node seldom fails beside one of the recentFailures by chance: once in eight times.
const neighborsFromNodes = 64

func listNeighbors(v *state.View, a *apiv1.Attempt, evidence []*apiv1.Evidence) (pairs [][2]string) {
	size := len(a.Placement.Epochs)
	hasSparesForBoth := policy.CountSpares(v.Job(a.JobId).Spec, size) >= 2
	if v.Level() < level.FewerRelapses || size < neighborsFromNodes || !hasSparesForBoth {
		return nil
	}
	nodes := records.NodesOf(a.Placement)
	for _, e := range evidence {
		if e.Kind != apiv1.Evidence_KIND_FAILED_FIRST {
			continue
		}
		position := slices.Index(nodes, v.NodeByName(e.Node).GetNumber())
		for _, beside := range []int{position - 1, position + 1} {
			if position >= 0 && beside >= 0 && beside < len(nodes) {
				pairs = append(pairs, [2]string{e.Node, v.Node(nodes[beside]).GetSpec().GetName()})
			}
		}
	}
	return pairs
}

func progressOfAttempt(v *state.View, job *apiv1.Job, a *apiv1.Attempt) Progress {
	ledger, options := v.Ledger(job.Id), job.Spec.Checkpoint
	maySaveUnseen := len(ledger)+len(options.GetDirectories()) == 0 || options.GetLocalDirMb() > 0 || checkpoint.IsFound(ledger)
	switch {
	case a.StartTime == nil:
		return NoProgress
	case checkpoint.Advanced(ledger, a.Number) && !hasOnlySavedAgain(v, a):
		return Saved
	case (maySaveUnseen || hasUnverifiedSave(v, a)) && ranS(v, a) >= int64(v.Settings().ProgressAfterS):
		return RanLong
	}
	return NoProgress
}

// hasUnverifiedSave reports whether an attempt has saved, but only files whose verdict is unknown, such as a snapshot
// without an optimizer. Beside complete checkpoints, such a file is probably an export.
func hasUnverifiedSave(v *state.View, a *apiv1.Attempt) bool {
	ledger := v.Ledger(a.JobId)
	if v.Level() < level.VerifiedResumes || len(checkpoint.Candidates(ledger, nil)) > 0 {
		return false
	}
	unverified := checkpoint.Candidates(ledger, &apiv1.CheckpointOptions{AcceptUnknown: true})
	return slices.ContainsFunc(unverified, func(c *apiv1.Checkpoint) bool {
		return c.Fence.GetAttempt() == a.Number && records.Later(c.ModifyTime, a.StartTime)
	})
}

// hasOnlySavedAgain is for an attempt that has saved the job's best checkpoint. It is judged once it has ended.
func hasOnlySavedAgain(v *state.View, a *apiv1.Attempt) bool {
	best := checkpoint.Candidates(v.Ledger(a.JobId), nil)[0]
	return v.Level() >= level.VerifiedResumes && a.EndTime != nil && resumes.RepeatsStep(v, a, checkpoint.Point(best))
}

// diagnosesOfAttempts returns those of a job's attempts before one, oldest first.
func diagnosesOfAttempts(v *state.View, before *apiv1.Attempt) (past []*apiv1.Diagnosis) {
	for a := range v.Attempts(before.JobId) {
		if a.Number < before.Number && a.Diagnosis != nil {
			past = append(past, a.Diagnosis)
		}
	}
	return past
}

// historyOf takes diagnoses, oldest first. A hold clears all suspects: what has failed was not a node.
func historyOf(past []*apiv1.Diagnosis) History {
	h := History{Blamed: map[string]bool{}, FailedFirst: map[string]bool{}, Outlasting: map[string]bool{}}
	remembered, isInStreak := recentFailures, true
	for _, d := range slices.Backward(past) {
		if d.ExitCode != 0 {
			h.RuledExitCodes = append(h.RuledExitCodes, d.ExitCode)
		}
		for _, name := range d.BlamedNodes {
			h.Blamed[name] = h.Blamed[name] || isInStreak
		}
		if isInStreak && d.Remedy == apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT {
			h.Suspects = append(h.Suspects, d.BlamedNodes...)
		}
		isInStreak = isInStreak && d.Streak.GetStalled()+d.Streak.GetExcused() > 0
		if d.Action == hold || d.Action == fail {
			remembered = 0
		}
		if remembered == 0 || !isProgramFailure(d.Failure) {
			continue
		}
		remembered--
		for _, e := range d.Evidence {
			h.FailedFirst[e.Node] = h.FailedFirst[e.Node] || e.Kind == apiv1.Evidence_KIND_FAILED_FIRST
			if e.Kind == apiv1.Evidence_KIND_FAILED_FIRST && len(h.Suspects) > 0 && !slices.Contains(h.Suspects, e.Node) {
				h.Outlasting[e.Node] = true
			}
		}
	}
	return h
}

// OfGroup returns the case of a replica group's step that has ended. found has its symptom and evidence.
func OfGroup(v *state.View, step *apiv1.Step, found *apiv1.Diagnosis) Case {
	job, group := v.Job(step.JobId), step.Spec.Group
	c := Case{
		Spec: job.Spec, Settings: v.Settings(), Symptom: found.Symptom, Message: step.EndSentence, Evidence: found.Evidence,
		Nodes: len(step.Placement.Epochs), HasStarted: true, Progress: progressOfGroup(v, step, found.Symptom), IsGroup: true,
		RanS: step.EndTime.GetSeconds() - step.StartTime.GetSeconds(), Level: v.Level(), Now: v.Now(),
	}
	c.FailedAtStart = c.Progress == NoProgress
	c.Error, c.TaskExitCode = step.FirstError, step.FirstFailure.GetCode()
	c.PreparesSaves = step.StartTime != nil && len(job.Spec.Checkpoint.GetDirectories()) > 0 && preparesSaves(v, job.Spec)
	c.FollowsOwnSaves = followsOwnSaves(v, step)
	var own []*apiv1.Diagnosis
	restarts, isUp := map[apiv1.FailureClass]uint32{}, map[uint32]bool{}
	for other := range v.AttemptSteps(step.JobId, step.Attempt) {
		otherGroup := other.Spec.GetGroup()
		if otherGroup == nil || other.Id == step.Id {
			continue
		}
		// A group that has completed cannot pass on its state, so this one would load a save, which it may just have torn.
		hasFinished := other.State == apiv1.StepState_STEP_STATE_COMPLETED && !c.PreparesSaves
		isUp[otherGroup.Index] = hasFinished || other.State == apiv1.StepState_STEP_STATE_RUNNING && !other.Ending
		if other.Diagnosis.GetAction() == noAction {
			continue
		}
		if other.Diagnosis.Failure != hardware { // The job's status counts those when it replaces a node.
			restarts[other.Diagnosis.Failure]++
		}
		if otherGroup.Index == group.Index {
			own = append(own, other.Diagnosis)
		}
	}
	for index := range job.Status.NumNodes / job.Spec.Recovery.GetGroupSize() {
		c.OthersRun = c.OthersRun || index != group.Index && isUp[index]
	}
	c.History, c.WasSuspect = historyOf(own), suspectsOfLate(v, found)
	c.UsedTries = func(class apiv1.FailureClass) uint32 { return restarts[class] }
	if group.Restarts > 0 && len(own) > 0 && own[len(own)-1].Action == inPlace { // A release ends the streak.
		c.Streak = own[len(own)-1].Streak
	}
	return c
}

// progressOfGroup goes by time, because a group takes its state from the others. Their checkpoints show that the state is kept.
func progressOfGroup(v *state.View, step *apiv1.Step, symptom apiv1.FailureClass) Progress {
	until := step.EndTime
	if symptom == hang && step.Progress != nil {
		until = step.Progress.LastTime
	}
	if step.StartTime == nil || until.Seconds-step.StartTime.Seconds < int64(v.Settings().ProgressAfterS) {
		return NoProgress
	}
	if slices.ContainsFunc(v.Ledger(step.JobId), func(e *apiv1.Checkpoint) bool { return records.Later(e.CommitTime, step.StartTime) }) {
		return Saved
	}
	return RanLong
}
