package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/blame"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// groupRig has a job with three groups of one node on n1 to n3, and the free nodes n4 and n5.
type groupRig struct {
	*rig
	job   uint32
	fence *apiv1.Fence
}

func startGroups(t *testing.T, rules ...*apiv1.RecoveryRule) groupRig {
	r := newRig(t)
	r.boot()
	for i := range 5 {
		r.join(fmt.Sprintf("n%d", i+1), 8, 4)
	}
	spec := batchSpec()
	spec.Requeue, spec.AutomaticRecovery, spec.TimeLimitS = true, true, 3600
	spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: 3}, &apiv1.RecoveryPolicy{GroupSize: 1, Rules: rules}
	job := r.submit(alice, spec)
	return groupRig{r, job, r.start(job, r.placement(0xff, 0xf, 1, 2, 3))}
}

func (g groupRig) attempt() *apiv1.Attempt { return g.check().Attempt(g.job, 1) }

func (g groupRig) lose(node uint32) {
	g.must(member, &logv1.EndAttempt{JobId: g.job, Fence: g.fence, Failure: classHardware, FaultNode: node, Sentence: "it is dead"})
}

func (g groupRig) replace(leaving, joining uint32) (refusal string) {
	return g.do(member, &logv1.ReplaceNodes{
		JobId: g.job, Fence: g.fence, Generation: g.attempt().Membership.GetGeneration(), Leaving: []uint32{leaving}, Joining: g.placement(0xff, 0xf, joining),
	}).Refusal.GetReason()
}

func (g groupRig) createStep(group uint32) *logv1.Result {
	return g.do(alice, &logv1.CreateStep{JobId: g.job, Spec: &apiv1.StepSpec{
		Args: []string{"train"}, WorkDir: "/", Group: &apiv1.StepGroup{Index: group, Restarts: 1}, Resources: &apiv1.ResourceRequest{NodesMin: 1},
	}})
}

func (g groupRig) startStep(id uint32) (refusal string) {
	return g.do(member, &logv1.StartStep{JobId: g.job, StepId: id, Fence: g.fence, Prepared: prepared(g.m.s.Step(g.job, 1, id).Placement)}).Refusal.GetReason()
}

func (g groupRig) reportNode(who *apiv1.Principal, attempt uint32, report *apiv1.NodeReport) (refusal string) {
	request := &apiv1.UpdateJobRequest{JobIds: []uint32{g.job}, Attempt: attempt, Change: &apiv1.UpdateJobRequest_Replace{Replace: report}}
	for _, refused := range g.do(who, &logv1.UpdateJobs{Request: request}).Refusals {
		return refused.Reason
	}
	return ""
}

func TestASlotsNewHolderStartsOnlyAfterTheCleanupOfTheOld(t *testing.T) {
	g := startGroups(t)
	g.lose(2)
	if refusal := g.createStep(1).Refusal.GetReason(); refusal != "STEP_BUSY" {
		t.Errorf("a step on a vacant slot: %q", refusal)
	}
	if healthy, busy, free := g.replace(3, 4), g.replace(2, 3), g.replace(2, 4); healthy == "" || busy == "" || free != "" {
		t.Fatalf("replacing a healthy node: %q; by a node of the job: %q; by a free one: %q", healthy, busy, free)
	}
	step := g.createStep(1).StepId
	if refusal := g.startStep(step); refusal != "NODE_UNACCOUNTED" {
		t.Errorf("a start beside the lost node: %q", refusal)
	}
	if refusal := g.startStep(g.createStep(2).StepId); refusal != "" {
		t.Errorf("a start of another group: %q", refusal)
	}
	g.report(2, g.job, g.fence, &logv1.AttemptReaped{})
	g.ms += 20_000
	if refusal := g.startStep(step); refusal != "" {
		t.Fatalf("a start after the cleanup: %q", refusal)
	}
	if a := g.attempt(); a.Membership.StoppedGroupsMs/1000 != 20 || g.status(g.job).NodeList != "n[1,4,3]" || len(g.m.s.Node(2).Owners) != 0 {
		t.Errorf("%s\n%s", text(a), text(g.status(g.job)))
	}
}

// An operator may remove a node after the leader has chosen it.
func TestAReplacementThatNoLongerExistsIsRefused(t *testing.T) {
	g := startGroups(t)
	g.lose(2)
	joining := g.placement(0xff, 0xf, 4)
	joining.Groups[0].Nodes = []uint32{6}
	result := g.do(member, &logv1.ReplaceNodes{
		JobId: g.job, Fence: g.fence, Generation: g.attempt().Membership.GetGeneration(), Leaving: []uint32{2}, Joining: joining,
	})
	if result.Refusal == nil || g.replace(2, 4) != "" {
		t.Errorf("the result is %s, and the attempt %s", text(result), text(g.attempt()))
	}
}

func TestOthersMakeWayForAJobWithGroupsOnlyWhileASlotIsVacant(t *testing.T) {
	g := startGroups(t)
	c := testConfiguration()
	c.Partitions[0].PriorityTier = 2
	c.Partitions = append(c.Partitions, &apiv1.Partition{Name: "low", Nodes: "ALL", PreemptMode: requeueMode})
	g.must(root, &logv1.Configure{Configuration: c})
	spec := runSpec()
	spec.Partitions = []string{"low"}
	victim := g.submit(bob, spec)
	g.must(member, &logv1.Place{JobId: victim, Attempt: 1, PlacementNumber: 1, Placement: g.placement(1, 0xf, 4), Partition: "low"})
	fence := g.m.s.Attempt(victim, 1).Fence
	g.must(member, &logv1.StartAttempt{JobId: victim, Fence: fence, Prepared: prepared(g.placement(1, 0xf, 4))})
	if refusal := reasonOf(g.do(member, preempting(victim, fence, g.job, 0)).Refusal); refusal != "PREEMPTION_OVER" {
		t.Errorf("a notice for a complete job: %q", refusal)
	}
	g.lose(2)
	g.must(member, preempting(victim, fence, g.job, 0))
	g.replace(2, 5)
	if refusal := reasonOf(g.do(member, makingWay(victim, fence, g.job)).Refusal); refusal != "PREEMPTION_OVER" {
		t.Errorf("the victim's end after another node took the slot: %q", refusal)
	}
	g.lose(3)
	g.must(member, makingWay(victim, fence, g.job))
}

func TestANodeThatReturnsToItsSlotIsNotEndedByReportsUnderItsOldToken(t *testing.T) {
	g := startGroups(t)
	g.lose(2)
	g.report(2, g.job, g.fence, &logv1.AttemptReaped{})
	g.must(root, &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: []string{"n2"}, Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}}})
	if refusal := g.replace(2, 2); refusal != "" {
		t.Fatal(refusal)
	}
	g.report(2, g.job, g.fence, &logv1.AttemptReaped{})
	a := g.attempt()
	if token := attempts.FenceOn(a, 2); token.Placement <= g.fence.Placement || len(a.Membership.Changes) != 1 || !slices.Contains(a.Unaccounted, 2) {
		t.Errorf("the repeated report has had an effect: %s", text(a))
	}
	if refusal := g.commit(g.job, attempts.FenceOn(a, 2), 10); refusal != "" {
		t.Errorf("a commit under the new token: %q", refusal)
	}
}

func TestAJobWithGroupsRestartsWholeOnlyInTheDocumentedCases(t *testing.T) {
	once := &apiv1.RecoveryRule{Failure: classHardware, Action: apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE, Tries: 1}
	for name, c := range map[string]struct {
		rules []*apiv1.RecoveryRule
		lost  []uint32
		want  apiv1.AttemptState
	}{
		"two other groups":  {lost: []uint32{2, 3}, want: attemptRunning},
		"the script's node": {lost: []uint32{1}, want: attemptEnding},
		"beyond its tries":  {rules: []*apiv1.RecoveryRule{once}, lost: []uint32{2, 3}, want: attemptEnding},
	} {
		g := startGroups(t, c.rules...)
		for _, node := range c.lost {
			g.lose(node)
		}
		if got := g.attempt().State; got != c.want {
			t.Errorf("%s: the attempt is %s", name, got)
		}
	}
}

func TestReportsNeitherDrainANodeNorPushOutItsFailures(t *testing.T) {
	g := startGroups(t)
	slow := &apiv1.NodeReport{Nodes: []string{"n2"}, Reason: "slow", Immediately: true}
	for want, refusal := range map[string]string{
		"PERMISSION_DENIED": g.reportNode(bob, 0, slow),
		"ATTEMPT_STALE":     g.reportNode(alice, 2, slow),
		"REPORT_INVALID":    g.reportNode(alice, 0, &apiv1.NodeReport{Nodes: []string{"n2"}, Reason: "two\nlines"}),
	} {
		if refusal != want {
			t.Errorf("%q, want %s", refusal, want)
		}
	}
	g.configureSettings(&apiv1.Settings{LemonFaults: 1})
	if refusal := g.reportNode(alice, 1, slow); refusal != "" || g.m.s.Node(2).Untested {
		t.Fatalf("%q; the node is tested while the job still has it: %s", refusal, text(g.m.s.Node(2)))
	}
	g.report(2, g.job, g.fence, &logv1.AttemptReaped{})
	if n := g.check().Node(2); n.Drain || !n.Untested || g.status(g.job).Replacements != 0 {
		t.Errorf("%s\n%s", text(n), text(g.status(g.job)))
	}

	faults := []*apiv1.NodeFault{{Time: g.stamp(), Sentence: "a real one"}}
	for range 40 {
		faults = blame.WithFault(faults, &apiv1.NodeFault{Time: g.stamp(), Reported: true})
	}
	if len(faults) != 16 || faults[0].Reported {
		t.Errorf("the history is %v", faults)
	}
}

func TestARestartForItsOwnSakeGivesAJobNoNewTime(t *testing.T) {
	g := startGroups(t)
	g.ms += 1000_000
	g.must(member, &logv1.NoticeAttempt{JobId: g.job, Fence: g.fence, Cause: apiv1.NoticeCause_NOTICE_CAUSE_REPLACEMENT})
	g.must(member, &logv1.EndAttempt{JobId: g.job, Fence: g.fence, Failure: classPreemption})
	if left, a := g.status(g.job).TimeLimitS, g.attempt(); left < 2590 || left > 2600 || a.Action != apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE {
		t.Errorf("%d s are left after %s", left, text(a))
	}
}

func TestIdleGPUsCancelOnlyAJobThatIsNotExempt(t *testing.T) {
	for _, exempt := range []string{"main", "debug"} {
		g := startGroups(t)
		g.configureSettings(&apiv1.Settings{IdleGpus: &apiv1.IdleGpuPolicy{FlagAfterS: 60, CancelAfterS: 600, ExemptPartitions: []string{exempt}}})
		for _, idleS := range []uint32{59, 60, 599, 600} {
			g.must(member, &logv1.ObserveAttempt{JobId: g.job, Fence: g.fence, GpusIdleS: idleS})
			a := g.attempt()
			if (a.Observations != nil) != (idleS >= 60) || (a.FinalState == jobCancelled) != (idleS == 600 && exempt != "main") {
				t.Errorf("after %d s, with %s exempt: %s", idleS, exempt, text(a))
			}
		}
	}
}

func TestChangesOfNodesStragglersAndIdleGPUsAreEvents(t *testing.T) {
	g := startGroups(t)
	hook := testWebhook("all", "job.nodes_changed", "job.straggler", "job.gpus_idle")
	g.must(root, webhookAddition(hook, false))
	g.configureSettings(&apiv1.Settings{IdleGpus: &apiv1.IdleGpuPolicy{FlagAfterS: 60}})
	g.lose(2)
	g.replace(2, 4)
	for percent := range uint32(3) {
		g.must(member, &logv1.ObserveAttempt{JobId: g.job, Fence: g.fence, Stragglers: []*apiv1.Straggler{{Node: "n3", ExcessPercent: 5 + percent}}, GpusIdleS: 60 * percent})
	}
	const running = " 1 RUNNING>RUNNING"
	g.expectEvents("all", "job.nodes_changed"+running, "job.nodes_changed"+running, "job.straggler"+running, "job.gpus_idle"+running)

	old := newRig(t)
	old.bootAt(level.Suspects - 1)
	if old.do(root, webhookAddition(hook, false)).Refusal == nil {
		t.Error("the previous feature level accepts the new types, unlike its release")
	}
}
