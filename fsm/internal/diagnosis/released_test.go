package diagnosis

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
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

func TestLevel10DecidesAsItDidWhenItWasReleased(t *testing.T) {
	const want = "e95f45fb86354fd47a558fe1"
	d, digest := new(dice), sha256.New()
	for range 50_000 {
		made := Diagnose(d.caseAtLevel10())
		made.CauseMessage, made.ActionMessage = "", ""
		encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(made)
		if err != nil {
			t.Fatal(err)
		}
		digest.Write(encoded)
	}
	if got := fmt.Sprintf("%.12x", digest.Sum(nil)); got != want {
		t.Errorf("the digest of the decisions is %s, not %s", got, want)
	}
}

func TestAJobThatAnOperatorSuspendedKeepsNoNodes(t *testing.T) {
	c := crashOf(autoResumed(), nil)
	c.Level, c.IsSuspendedByOperator = level.Max, true
	if d := Diagnose(c); d.Action != apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE_FRONT {
		t.Errorf("the diagnosis is %v", d)
	}
}
