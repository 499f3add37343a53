package diagnosis

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	nodeFailed  = apiv1.Evidence_KIND_NODE_FAILED
	checkFailed = apiv1.Evidence_KIND_CHECK_FAILED
	failedFirst = apiv1.Evidence_KIND_FAILED_FIRST
)

func on(kind apiv1.Evidence_Kind, nodes ...string) (found []*apiv1.Evidence) {
	for _, node := range nodes {
		found = append(found, &apiv1.Evidence{Kind: kind, Node: node, Message: "something"})
	}
	return found
}

func crashOf(spec *apiv1.JobSpec, evidence []*apiv1.Evidence) Case {
	return Case{
		Spec: spec, Settings: &apiv1.Settings{StalledTries: 3}, Symptom: userCode, Evidence: evidence, Nodes: 4, HasStarted: true,
		History: History{UsedTries: func(apiv1.FailureClass) uint32 { return 0 }},
	}
}

func requeued() *apiv1.JobSpec { return &apiv1.JobSpec{Requeue: true, AutomaticRecovery: true} }

func autoResumed() *apiv1.JobSpec {
	spec := requeued()
	spec.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true)}
	return spec
}

func summary(d *apiv1.Diagnosis) string {
	text := fmt.Sprint(d.Failure, d.BlamedNodes, d.Action)
	return strings.NewReplacer("FAILURE_CLASS_", "", "RECOVERY_ACTION_", "").Replace(text)
}

func TestEvidenceDecidesTheClassAndTheBlame(t *testing.T) {
	for want, evidence := range map[string][]*apiv1.Evidence{
		"USER_CODE [] FAIL":         on(failedFirst, "a"),
		"HARDWARE [b] IN_PLACE":     append(on(failedFirst, "a"), on(checkFailed, "b")...),
		"HARDWARE [a b c] IN_PLACE": on(nodeFailed, "a", "b", "c"),
		"HARDWARE [] IN_PLACE":      on(checkFailed, "a", "b", "c"), // Most nodes: the check or something shared is broken.
		"CONTROL_PLANE [] IN_PLACE": on(apiv1.Evidence_KIND_OUTAGE, ""),
	} {
		if got := summary(Diagnose(crashOf(requeued(), evidence))); got != want {
			t.Errorf("%v: %s, want %s", evidence, got, want)
		}
	}
}

// failUntilHeld diagnoses failures in a row, and returns a letter for each: retry, blame, suspect, checkpoint, hold.
func failUntilHeld(next func(failure int) Case) string {
	var past []*apiv1.Diagnosis
	var streak *apiv1.FailureStreak
	var letters string
	for len(past) < 100 {
		c := next(len(past))
		history := historyOf(past)
		c.Blamed, c.FailedFirst, c.Outlasting, c.Streak = history.Blamed, history.FailedFirst, history.Outlasting, streak
		d := Diagnose(c)
		if d.Action == hold {
			return letters + "h"
		}
		past, streak, letters = append(past, d), d.Streak, letters+string("rbsc"[d.Remedy])
	}
	return letters
}

func TestRestartsEscalateAndEndInAHold(t *testing.T) {
	for name, c := range map[string]struct {
		next func(int) Case
		want string
	}{
		"a bug in any rank": {func(i int) Case { return crashOf(autoResumed(), on(failedFirst, fmt.Sprint(i))) }, "rrrh"},
		"a bug in one rank": {func(i int) Case { return crashOf(autoResumed(), on(failedFirst, fmt.Sprint(i/2))) }, "rsrsh"},
		"nodes that fail again after their repair": {func(i int) Case {
			c := crashOf(autoResumed(), on(failedFirst, fmt.Sprint(i)))
			c.WasSuspect = map[string]bool{fmt.Sprint(i): true}
			return c
		}, strings.Repeat("s", maxExcused+2) + "rh"},
		"a bug in the loader": {func(i int) Case {
			c := crashOf(autoResumed(), on(failedFirst, fmt.Sprint(i)))
			c.SavedStep, c.FailedToResume, c.Older = 200, true, &apiv1.Checkpoint{Step: 100}
			return c
		}, "rrch"},
		"a node that returns and dies again": {func(int) Case { return crashOf(requeued(), on(nodeFailed, "a")) }, "bbbbh"},
		"a job that brings its nodes down": {
			func(i int) Case { return crashOf(requeued(), on(nodeFailed, fmt.Sprint(i))) }, strings.Repeat("b", maxExcused+3) + "h",
		},
		"a late bug without checkpoints": {func(i int) Case {
			c := crashOf(autoResumed(), on(failedFirst, fmt.Sprint(i)))
			c.Progress = RanLong
			return c
		}, strings.Repeat("r", maxUnsavedRuns) + "h"},
		"crashes between checkpoints": {func(i int) Case {
			c := crashOf(autoResumed(), on(failedFirst, fmt.Sprint(i)))
			c.Progress = Saved
			return c
		}, strings.Repeat("r", 100)},
	} {
		if got := failUntilHeld(c.next); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestAWideJobStillReplacesTheNodeWhoseCrashesShowedOnItsNeighbours(t *testing.T) {
	for _, c := range []struct {
		level, nodes int
		// failedFirst has a node for each failure. The last one repeats.
		failedFirst, want string
	}{
		{level.OutlastingSuspects, wideJobNodes, "aaxbbxc", "rsrrssh"},
		{level.OutlastingSuspects, wideJobNodes, "aabbcc", "rsrsrh"},
		{level.OutlastingSuspects, wideJobNodes - 1, "aaxbbxc", "rsrh"},
		{level.OutlastingSuspects - 1, wideJobNodes, "aaxbbxc", "rsrrsh"},
	} {
		got := failUntilHeld(func(i int) Case {
			crash := crashOf(autoResumed(), on(failedFirst, string(c.failedFirst[min(i, len(c.failedFirst)-1)])))
			crash.Level, crash.Nodes, crash.HasTrained = uint32(c.level), c.nodes, true
			return crash
		})
		if got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestRestartsOfAProgramThatFailsAtOnceAreSpreadOut(t *testing.T) {
	for stalled, want := range []uint32{0, 13, 58, 0} {
		c := crashOf(autoResumed(), nil)
		c.Settings.ProgressAfterS, c.Settings.KeepNodesS, c.RanS, c.Streak = 600, 300, 2, &apiv1.FailureStreak{Stalled: uint32(stalled)}
		if d := Diagnose(c); d.DelayS != want {
			t.Errorf("after %d restarts: %v", stalled, d)
		}
	}
}

func TestAGroupStaysDownOnlyWhileAnotherRuns(t *testing.T) {
	c := crashOf(autoResumed(), on(failedFirst, "a"))
	c.IsGroup, c.OthersRun, c.Streak = true, true, &apiv1.FailureStreak{Stalled: 3}
	if d := Diagnose(c); d.Action != hold {
		t.Errorf("beside another group: %v", d)
	}
	c.OthersRun, c.Streak = false, nil
	if d := Diagnose(c); d.Remedy != apiv1.Diagnosis_REMEDY_END_ALL_GROUPS {
		t.Errorf("as the last group: %v", d)
	}
}

func TestTheLastGroupTakesItsJobAlongIfThatPreparesTheSaves(t *testing.T) {
	for _, evidence := range [][]*apiv1.Evidence{on(apiv1.Evidence_KIND_OUTAGE, ""), on(checkFailed, "a")} {
		for _, facts := range [][2]bool{{true, false}, {true, true}, {false, false}} {
			c := crashOf(autoResumed(), evidence)
			c.IsGroup, c.PreparesSaves, c.OthersRun = true, facts[0], facts[1]
			d := Diagnose(c)
			endsAll := c.PreparesSaves && !c.OthersRun
			if (d.Remedy == apiv1.Diagnosis_REMEDY_END_ALL_GROUPS) != endsAll || (d.Action == inPlace) == endsAll {
				t.Errorf("prepares saves and others run %v: %v", facts, d)
			}
		}
	}
}

func TestAHangLeavesRoomForTwoNodesThatKeepFailing(t *testing.T) {
	got := failUntilHeld(func(failure int) Case {
		c := crashOf(autoResumed(), on(failedFirst, "-abba"[min(failure, 4):][:1]))
		if failure == 0 {
			c.Symptom, c.Evidence = hang, on(apiv1.Evidence_KIND_STALLED_FIRST, "c")
		}
		return c
	})
	if got != "srrssh" {
		t.Errorf("the remedies are %s", got)
	}
}

func TestARestartThatAnExitCodeAsksForBlamesNoNode(t *testing.T) {
	for codes, want := range map[[4]uint32]string{
		{16, 16, 16, 16}: "rrrh",
		{99, 99, 99, 99}: "rrrh",
		{16, 99, 1, 16}:  "rrrh",
		{1, 16, 1, 99}:   "rrsh",
	} {
		got := failUntilHeld(func(failure int) Case {
			c := crashOf(autoResumed(), on(failedFirst, "a"))
			c.Spec.Recovery.ExitRules = []*apiv1.ExitRule{{FirstCode: 16, LastCode: 16, Action: inPlace}}
			c.Settings.RequeueExit, c.JobExitCode = []uint32{99}, codes[failure%len(codes)]
			return c
		})
		if got != want {
			t.Errorf("exit codes %v: %s, want %s", codes, got, want)
		}
	}
}
