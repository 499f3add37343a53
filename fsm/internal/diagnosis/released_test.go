package diagnosis

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// Controllers of a released level must decide alike whatever their version, so the digests here never change. If one
// does, a change of the tables lacks a feature level.

// dice give the same numbers with every release of Go.
type dice uint64

func oneOf[T any](d *dice, values ...T) T {
	*d = *d*6364136223846793005 + 1442695040888963407
	return values[int(*d>>33)%len(values)]
}

func (d *dice) seldom() bool { return oneOf(d, true, false, false, false, false) }

func (d *dice) rules(class apiv1.FailureClass) []*apiv1.RecoveryRule {
	rule := &apiv1.RecoveryRule{
		Failure: oneOf(d, class, hardware), Action: oneOf[apiv1.RecoveryAction](d, 0, 1, 2, 3, 4, 5), Tries: oneOf[uint32](d, 0, 2),
	}
	return oneOf(d, nil, nil, []*apiv1.RecoveryRule{rule})
}

func (d *dice) nodeSet() map[string]bool { return map[string]bool{"a": d.seldom(), "b": d.seldom()} }

func (d *dice) caseAtLevel10() Case {
	c := Case{
		Level: 10, Symptom: oneOf(d, hardware, preemption, userCode, userCode, outOfMemory, timeLimit, hang, controlPlane),
		Nodes: oneOf(d, 1, 2, 32), HasStarted: !d.seldom(), RanS: oneOf[int64](d, 2, 700),
		Progress: oneOf(d, NoProgress, NoProgress, RanLong, Saved), SavedStep: 200, FailedToResume: d.seldom(),
		Older: oneOf(d, nil, &apiv1.Checkpoint{Step: 100}), IsGroup: d.seldom(), OthersRun: !d.seldom(), WasSuspect: d.nodeSet(),
	}
	if c.IsGroup && c.Symptom == outOfMemory { // Level 10 has no such case.
		c.Symptom = userCode
	}
	c.Settings = &apiv1.Settings{StalledTries: 3, ProgressAfterS: 600, KeepNodesS: 300, Recovery: d.rules(c.Symptom)}
	c.Spec = &apiv1.JobSpec{Requeue: !d.seldom(), Recovery: &apiv1.RecoveryPolicy{
		AutoResume: new(!d.seldom()), StalledTries: oneOf[uint32](d, 0, 0, 1), Rules: d.rules(c.Symptom),
	}}
	for range oneOf(d, 0, 1, 1, 2, 3) {
		kind := oneOf[apiv1.Evidence_Kind](d, 1, 2, 3, 4, 5, 6, 6, 6, 7, 7, 8)
		c.Evidence = append(c.Evidence, on(kind, oneOf(d, "a", "b"))...)
	}
	used := oneOf[uint32](d, 0, 1, 2)
	c.History = History{Blamed: d.nodeSet(), FailedFirst: d.nodeSet(), UsedTries: func(apiv1.FailureClass) uint32 { return used }}
	c.Streak = &apiv1.FailureStreak{
		Stalled: oneOf[uint32](d, 0, 1, 2, 3), Excused: oneOf[uint32](d, 0, 19, 20), FailedResumes: oneOf[uint32](d, 0, 1, 2),
		ReplacedSuspects: oneOf[uint32](d, 0, 1, 2, 3, 4), ReplacedStallers: oneOf[uint32](d, 0, 1),
		SkippedStep: oneOf[uint64](d, 0, 0, 200), UnsavedRuns: oneOf[uint32](d, 0, 9, 10),
	}
	if !c.IsGroup {
		c.Circumstances = Circumstances{
			HasRequestedRestart: d.seldom(), IsResizing: d.seldom(), CanEvadeDrain: d.seldom(), OwesNodes: d.seldom(),
			IsSuspendedByOperator: d.seldom(),
		}
	}
	return c
}

func (d *dice) programError() *apiv1.ProgramError {
	e := &apiv1.ProgramError{
		Kind: oneOf[apiv1.ErrorKind](d, 1, 2, 3, 4, 5, 6, 7), Fingerprint: oneOf[uint64](d, 1, 1, 2),
		Nodes: oneOf(d, nil, []string{"a"}, []string{"a", "b"}), TaskFailed: d.seldom(), WorkerExitCode: d.exitCode(),
	}
	e.NodeCount = uint32(len(e.Nodes))
	return oneOf(d, nil, e, e)
}

func (d *dice) exitCode() uint32 { return oneOf[uint32](d, 0, 1, 1, 42, 43) }

func (d *dice) caseAtLevel11() Case {
	const now = 100_000
	c := d.caseAtLevel10()
	c.Level, c.Now = 11, &timestamppb.Timestamp{Seconds: now}
	if c.IsGroup && d.seldom() {
		c.Symptom = outOfMemory
	}
	if isPlainCrash := oneOf(d, true, false); isPlainCrash { // Otherwise earlier rows would decide nearly every case.
		c.Symptom, c.HasStarted, c.Progress, c.IsGroup, c.Circumstances = userCode, true, NoProgress, false, Circumstances{}
		c.Spec.Requeue, c.Spec.Recovery, c.Settings.Recovery = true, &apiv1.RecoveryPolicy{AutoResume: new(true)}, nil
	}
	c.SavedWithoutStep, c.SavedUnverified, c.ResumedLocally = d.seldom(), d.seldom(), d.seldom()
	c.FailedAtStart, c.HasTrained = oneOf(d, true, false), oneOf(d, true, false)
	c.NeverMoved, c.HasAllNodes, c.HasDiverged, c.IsThorough = d.seldom(), d.seldom(), d.seldom(), d.seldom()
	c.Error, c.PriorError = d.programError(), d.programError()
	c.PriorRanS, c.Suspects = oneOf[int64](d, 0, 2, 700), oneOf(d, nil, nil, []string{"c"})
	if d.seldom() {
		c.Trial = &apiv1.CheckpointTrial{Phase: oneOf[apiv1.CheckpointTrial_Phase](d, 1, 2, 3)}
	}
	if d.seldom() {
		c.Evidence = append(c.Evidence, on(oneOf[apiv1.Evidence_Kind](d, 9, 10), "a")...)
	}
	c.Streak.SuccessfulSearches = oneOf[uint32](d, 0, 2, 3)
	if c.Streak.Pauses = oneOf[uint32](d, 0, 0, 0, 1, 3, 4, 7); c.Streak.Pauses > 0 {
		c.Streak.FirstPauseTime = &timestamppb.Timestamp{Seconds: now - oneOf[int64](d, 60, 1200, 1201, 21_599, 21_600)}
	}

	c.Spec.Kind = apiv1.JobKind_JOB_KIND_BATCH
	c.TaskExitCode, c.JobExitCode = d.exitCode(), d.exitCode()
	c.RuledExitCodes = slices.Repeat([]uint32{42}, oneOf(d, 0, 0, 1, 2, 7))
	if d.seldom() {
		c.Settings.RequeueExit, c.Settings.RequeueExitHold = []uint32{42}, []uint32{43}
	}
	if d.seldom() {
		c.Spec.Recovery.ExitRules = []*apiv1.ExitRule{
			{FirstCode: 42, LastCode: 43, Action: oneOf[apiv1.RecoveryAction](d, 1, 2, 3, 4, 5), Tries: oneOf[uint32](d, 0, 2)},
		}
	}
	return c
}

// policy has rules for some of the findings that the tables ask about. It does not use the defaults, which may change.
func (d *dice) policy() *apiv1.Policy {
	p := &apiv1.Policy{Observes: d.seldom(), Limits: &apiv1.PolicyLimits{OutageRetryS: oneOf[uint32](d, 0, 1200, 21_600)}}
	for _, kind := range []apiv1.FindingKind{policy.Crash, policy.SuspectNode, policy.UnloadableSave, policy.Outage, policy.LoadedBadSave} {
		if d.seldom() {
			p.Rules = append(p.Rules, &apiv1.FindingRule{Finding: kind, Response: oneOf(d, policy.Off, policy.Warn, policy.Act)})
		}
	}
	return p
}

func (d *dice) caseAtLevel12() Case {
	c := d.caseAtLevel11()
	c.Level = 12
	if !d.seldom() {
		c.Spec.Recovery.Policy = d.policy()
	}
	if c.Spec.Recovery.Policy.GetObserves() {
		c.Spec.Recovery.AutoResume, c.Spec.Recovery.IsPartitionDefault = nil, d.seldom()
	}
	c.HasLoadedBadSave, c.Successor = d.seldom(), oneOf[uint32](d, 0, 0, 0, 0, 0, 0, 0, 7)
	c.SaverError, c.Outlasting = d.programError(), d.nodeSet()
	for _, e := range []*apiv1.ProgramError{c.Error, c.SaverError} {
		if e != nil {
			e.Location = oneOf(d, "", "train.py:10", "train.py:10", "load.py:20")
		}
	}
	return c
}

func (d *dice) caseAtLevel13() Case {
	c := d.caseAtLevel12()
	c.Level = 13
	c.IsOneOfMany, c.IsNoTraining, c.RepeatsFailedTrial = d.seldom(), d.seldom(), d.seldom()
	c.FailsAfterTraining, c.MayFailAfterTraining = d.seldom(), d.seldom()
	c.Neighbors = oneOf(d, nil, nil, [][2]string{{"a", "b"}})
	if c.Error != nil {
		c.Error.Name = oneOf(d, "", "", "BUG", "USAGE", "GPU_MEMORY", "MISSING_FILE")
	}
	if !d.seldom() {
		return c
	}
	role := &apiv1.JobRole{Name: "server", Service: oneOf(d, true, false)}
	c.Spec.Roles = []*apiv1.JobRole{role}
	c.RoleFacts = RoleFacts{EarlierFailures: oneOf[uint32](d, 0, 1, 3, 9), HasServed: oneOf(d, true, false)}
	if c.IsGroup {
		c.Role, c.NeedsJobRestart = role, oneOf(d, "", "", "the job is about to be stopped")
	}
	return c
}

func TestReleasedLevelsDecideAsTheReleaseDid(t *testing.T) {
	for _, released := range []struct {
		level    int
		nextCase func(*dice) Case
		want     string
	}{
		{10, (*dice).caseAtLevel10, "e95f45fb86354fd47a558fe1"},
		{11, (*dice).caseAtLevel11, "fc1233b2b96b9b2e825c7b99"},
		{12, (*dice).caseAtLevel12, "ec1a6a88a730798f6a07ac2c"},
		{13, (*dice).caseAtLevel13, "caad86cb56b4ad936458d651"},
	} {
		d, digest := new(dice), sha256.New()
		for range 50_000 {
			made := Diagnose(released.nextCase(d))
			made.CauseMessage, made.ActionMessage = "", ""
			encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(made)
			if err != nil {
				t.Fatal(err)
			}
			digest.Write(encoded)
		}
		if got := fmt.Sprintf("%.12x", digest.Sum(nil)); got != released.want {
			t.Errorf("the digest of the decisions at level %d is %s, not %s", released.level, got, released.want)
		}
	}
}

func TestAJobThatAnOperatorSuspendedKeepsNoNodes(t *testing.T) {
	c := crashOf(autoResumed(), nil)
	c.Level, c.IsSuspendedByOperator = level.Max, true
	if d := Diagnose(c); d.Action != apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE_FRONT {
		t.Errorf("the diagnosis is %v", d)
	}
}
