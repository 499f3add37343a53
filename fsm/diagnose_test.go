package fsm

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// crash lets the task on node 1 of a gang fail first, and the one on node 2 after it.
func (r *rig) crash(job uint32, fence *apiv1.Fence) {
	failed := &apiv1.FailedTask{Code: 1, Time: &timestamppb.Timestamp{Seconds: r.ms / 1000}}
	r.report(1, job, fence, &logv1.StepEnded{Exits: exits(0, 1, 1, 0), FirstFailure: failed})
	r.report(2, job, fence, &logv1.StepEnded{Exits: exits(1, 1, 1, 0)})
}

func (r *rig) reportChecks(node uint32, conditions ...*apiv1.Condition) {
	n := r.m.s.Node(node)
	r.must(agentOf(n.Spec.Name), &logv1.ReportHealth{Node: node, Epoch: n.Epoch, Instance: n.Instance, Conditions: conditions, Tested: true})
}

func deadLink() *apiv1.Condition {
	return &apiv1.Condition{Owner: "fabric", Code: "LINK", Reason: "port 1 is down", Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED}
}

func TestACrashIsDecidedOnlyWhenEveryNodeHasRunItsChecks(t *testing.T) {
	for _, isLinkDead := range []bool{false, true} {
		r, job, fence := startGang(t, runSpec())
		r.crash(job, fence)
		r.report(1, job, fence, &logv1.AttemptReaped{})
		r.restore()
		if got := r.placeOn(job, r.placement(0xff, 0xf, 1, 3)); got == "" || len(r.m.s.Attempt(job, 1).Kept) != 1 {
			t.Fatalf("before the last node has answered: %q, %s", got, text(r.m.s.Attempt(job, 1)))
		}
		if isLinkDead {
			r.reportChecks(2, deadLink())
		}
		r.report(2, job, fence, &logv1.AttemptReaped{})

		a, s := r.check().Attempt(job, 1), r.status(job)
		if isLinkDead && (a.Failure != classHardware || a.FaultNode != "n2" || s.State != jobPending || len(r.m.s.Node(2).Faults) != 1) {
			t.Errorf("with a dead link: %s", text(a))
		}
		if !isLinkDead && (a.Failure != classUserCode || s.State != apiv1.JobState_JOB_STATE_FAILED || s.ExitCode != 1 || len(r.m.s.Node(1).Owners) > 0) {
			t.Errorf("without evidence: %s", text(s))
		}
	}
}

func TestBelowItsLevelACrashFailsAtOnce(t *testing.T) {
	r := newRig(t)
	r.bootAt(level.Diagnoses - 1)
	r.join("n1", 8, 4)
	r.join("n2", 8, 4)
	spec := runSpec()
	spec.Requeue, spec.AutomaticRecovery = true, true
	job := r.submit(alice, spec)
	r.crash(job, r.start(job, r.placement(0xff, 0xf, 1, 2)))
	if a := r.check().Attempt(job, 1); a.Diagnosis != nil || a.FinalState != apiv1.JobState_JOB_STATE_FAILED {
		t.Errorf("the attempt is %s", text(a))
	}
}

func TestADiagnosisDoesNotWaitBeyondItsDeadline(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	r.crash(job, fence)
	r.report(1, job, fence, &logv1.AttemptReaped{})
	review := &logv1.ReviewAttempt{JobId: job, Attempt: 1}
	if r.must(member, review); !diagnosis.IsOpen(r.m.s.Attempt(job, 1).Diagnosis) {
		t.Fatal("it was made before its deadline")
	}
	r.ms += 66_000
	r.must(member, review)
	if d := r.check().Attempt(job, 1).Diagnosis; d.Action != actionInPlace || !strings.Contains(d.CauseMessage, "n2 did not finish") {
		t.Errorf("the diagnosis is %s", text(d))
	}

	review.Unfenced = []uint32{1, 2}
	r.must(member, review)
	if needed := r.status(job).Intervention; !slices.Equal(needed.GetNodes(), []uint32{2}) || !strings.Contains(needed.Message, "muster nodes fenced n2") {
		t.Errorf("the job needs %s", text(needed))
	}
	r.report(2, job, fence, &logv1.AttemptReaped{})
	if s := r.status(job); s.Intervention != nil {
		t.Errorf("after the cleanup the job is %s", text(s))
	}
}

func TestCancellingAJobEndsItsDiagnosis(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	r.crash(job, fence)
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job}})
	r.reportChecks(2, deadLink())
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.report(2, job, fence, &logv1.AttemptReaped{})
	if s := r.check().Job(job).Status; s.State != jobCancelled || len(r.m.s.Node(1).Owners) > 0 {
		t.Errorf("the job is %s", text(s))
	}
}

func TestEveryDiagnosisOfARandomWalkIsMadeAtItsDeadline(t *testing.T) {
	opened := 0
	for seed := range int64(walks) {
		w := newWalk(t, seed)
		for step := range steps {
			cmd, _ := w.next()
			w.entry(cmd)
			if w.check(); step%20 != 0 {
				continue
			}
			for _, a := range slices.Collect(w.m.s.LiveAttempts()) {
				if a = w.m.s.Attempt(a.JobId, a.Number); !diagnosis.IsOpen(a.Diagnosis) {
					continue
				}
				opened++
				w.ms = max(w.ms, a.Diagnosis.Deadline.Seconds*1000+1000)
				w.must(member, &logv1.ReviewAttempt{JobId: a.JobId, Attempt: a.Number})
				if after := w.check().Attempt(a.JobId, a.Number); diagnosis.IsOpen(after.Diagnosis) || after.Action == 0 {
					t.Fatalf("seed %d: %s", seed, text(after))
				}
			}
		}
	}
	if opened == 0 {
		t.Error("no walk has met an open diagnosis")
	}
}

func TestAHungGroupIsEndedAloneAndRestarts(t *testing.T) {
	r := newRig(t)
	r.boot()
	r.join("n1", 8, 4)
	r.join("n2", 8, 4)
	spec := batchSpec()
	spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: 2}, &apiv1.RecoveryPolicy{GroupSize: 1, AutoResume: new(true)}
	g := groupRig{rig: r, job: r.submit(alice, spec)}
	g.fence = r.start(g.job, r.placement(0xff, 0xf, 1, 2))
	for group := range uint32(2) {
		g.startStep(g.createStep(group).StepId)
	}
	progress := func(node uint32) {
		n := r.m.s.Node(node)
		r.must(agentOf(n.Spec.Name), &logv1.ReportTasks{Node: node, Epoch: n.Epoch, Instance: n.Instance, Reports: []*logv1.TaskReport{
			{JobId: g.job, Fence: g.fence, Event: &logv1.TaskReport_Progressed{Progressed: &logv1.Progressed{Step: uint64(r.ms)}}},
		}})
	}
	progress(2)
	for minute := range 13 {
		if isSuspected := g.attempt().Hang != nil; isSuspected && minute <= 10 {
			t.Fatalf("the group was ended after %d minutes", minute)
		}
		progress(1)
		r.ms += 60_000
	}
	r.report(2, g.job, g.fence, &logv1.HangInspected{Number: 1})
	if !r.m.s.Step(g.job, 1, 1).Ending || r.m.s.Step(g.job, 1, 0).Ending {
		t.Fatalf("the steps are %s and %s", text(r.m.s.Step(g.job, 1, 0)), text(r.m.s.Step(g.job, 1, 1)))
	}
	r.report(2, g.job, g.fence, &logv1.StepEnded{StepId: 1, Exits: exits(0, 1, 0, 9)})
	r.reportChecks(2)
	if d := r.check().Step(g.job, 1, 1).Diagnosis; d.Failure != classHang || d.Action != actionInPlace || g.attempt().State != attemptRunning {
		t.Errorf("the diagnosis is %s", text(d))
	}
}

func TestAGroupThatNeverReportsHangsOnlyIfGroupsReportForThemselves(t *testing.T) {
	for _, reporting := range []uint32{1, 2} {
		r := newRig(t)
		r.boot()
		for _, name := range []string{"n1", "n2", "n3"} {
			r.join(name, 8, 4)
		}
		spec := batchSpec()
		spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: 3}, &apiv1.RecoveryPolicy{GroupSize: 1, AutoResume: new(true)}
		g := groupRig{rig: r, job: r.submit(alice, spec)}
		g.fence = r.start(g.job, r.placement(0xff, 0xf, 1, 2, 3))
		for group := range uint32(3) {
			g.startStep(g.createStep(group).StepId)
		}
		isSuspected := func() bool { return g.attempt().Hang != nil }
		for minute := range 33 {
			if isSuspected() && minute <= 30 {
				t.Fatalf("the group was ended after %d minutes", minute)
			}
			for node := range reporting {
				n := r.m.s.Node(node + 1)
				r.must(agentOf(n.Spec.Name), &logv1.ReportTasks{Node: n.Number, Epoch: n.Epoch, Instance: n.Instance, Reports: []*logv1.TaskReport{
					{JobId: g.job, Fence: g.fence, Event: &logv1.TaskReport_Progressed{Progressed: &logv1.Progressed{Step: uint64(r.ms)}}},
				}})
			}
			r.ms += 60_000
		}
		if isSuspected() != (reporting == 2) {
			t.Errorf("with %d groups that report, the silent one is %s", reporting, text(r.m.s.Step(g.job, 1, 2)))
		}
	}
}

func TestAnAttemptWithoutADiagnosisRecordsItsOtherDeadNodes(t *testing.T) {
	r := twoNodes(t)
	job := r.submit(alice, runSpec())
	fence := r.start(job, r.placement(0xff, 0xf, 1, 2))
	r.must(member, &logv1.EndAttempt{JobId: job, Fence: fence, Failure: classHardware, FaultNode: 1})
	for _, node := range []uint32{1, 2} {
		r.must(member, &logv1.LoseNode{Node: node, Epoch: 1, Sentence: "silent"})
	}
	if a := r.check().Attempt(job, 1); a.FaultNode != "n1" || !slices.Equal(a.OtherFailedNodes, []string{"n2"}) {
		t.Errorf("the attempt is %s", text(a))
	}
}

func TestAGroupsDiagnosisKeepsTheFailedCheckOfANodeThatIsReplacedMeanwhile(t *testing.T) {
	r := twoNodes(t)
	for _, name := range []string{"n3", "n4", "n5"} {
		r.join(name, 8, 4)
	}
	spec := batchSpec()
	spec.Requeue, spec.AutomaticRecovery = true, true
	spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: 4}, &apiv1.RecoveryPolicy{GroupSize: 2, AutoResume: new(true)}
	g := groupRig{rig: r, job: r.submit(alice, spec)}
	g.fence = r.start(g.job, r.placement(0xff, 0xf, 1, 2, 3, 4))
	for group := range uint32(2) {
		create := &logv1.CreateStep{JobId: g.job, Attempt: 1, Spec: &apiv1.StepSpec{
			Name: "train", Args: []string{"train"}, WorkDir: "/", Group: &apiv1.StepGroup{Index: group},
			Resources: &apiv1.ResourceRequest{NodesMin: 2, NodesMax: 2, Ntasks: 2},
		}}
		g.startStep(r.must(alice, create).StepId)
	}
	for rank, node := range []uint32{3, 4} {
		r.report(node, g.job, g.fence, &logv1.StepEnded{StepId: 1, Exits: exits(uint32(rank), 1, 1, 0)})
	}
	r.reportChecks(3, deadLink())
	if refusal := g.replace(3, 5); refusal != "" {
		t.Fatal(refusal)
	}
	r.reportChecks(4)
	if d := r.check().Step(g.job, 1, 1).Diagnosis; d.Failure != classHardware || !slices.Equal(d.BlamedNodes, []string{"n3"}) {
		t.Errorf("the diagnosis is %s", text(d))
	}
}
