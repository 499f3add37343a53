package fsm

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// faultyJob is a batch job that runs on n1 and n2.
type faultyJob struct {
	*rig
	id    uint32
	fence *apiv1.Fence
}

func startFaultyJob(t *testing.T, featureLevel uint32, change func(*apiv1.JobSpec)) *faultyJob {
	j, spec := &faultyJob{rig: rigOfFourNodes(t, featureLevel)}, requeueableSpec()
	spec.Resources = &apiv1.ResourceRequest{NodesMin: 2}
	if change != nil {
		change(spec)
	}
	j.id = j.submit(alice, spec)
	j.begin()
	return j
}

func (j *faultyJob) begin() { j.fence = j.start(j.id, j.placement(0xff, 0xf, 1, 2)) }

// wait lets time pass without an outage.
func (j *faultyJob) wait(seconds int) {
	for range seconds / 5 {
		j.ms += 5000
		j.must(member, &logv1.Tick{})
	}
}

func (j *faultyJob) createStep() uint32 {
	j.ms += 1000
	resources := &apiv1.ResourceRequest{Ntasks: 2, NodesMin: 2}
	return j.must(alice, &logv1.CreateStep{JobId: j.id, Spec: &apiv1.StepSpec{Args: []string{"x"}, WorkDir: "/", Resources: resources}}).StepId
}

func (j *faultyJob) runStep() uint32 {
	id := j.createStep()
	j.must(member, &logv1.StartStep{JobId: j.id, StepId: id, Fence: j.fence, Prepared: prepared(j.placement(0xff, 0xf, 1, 2))})
	return id
}

func (j *faultyJob) endStep(id, code uint32, first *apiv1.FailedTask) {
	j.report(1, j.id, j.fence, &logv1.StepEnded{StepId: id, Exits: exits(0, 1, code, 0), FirstFailure: first})
	j.report(2, j.id, j.fence, &logv1.StepEnded{StepId: id, Exits: exits(1, 1, code, 0)})
}

func (j *faultyJob) see(node uint32, f *apiv1.InfrastructureFault) {
	f.Message = "a fault"
	j.report(node, j.id, j.fence, f)
}

func (j *faultyJob) exit(code uint32) {
	j.report(1, j.id, j.fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, code, 0)})
}

func (j *faultyJob) expect(class apiv1.FailureClass, action apiv1.RecoveryAction) {
	j.t.Helper()
	v := j.check()
	if a := v.Attempt(j.id, j.fence.Attempt); a.State == attemptRunning || a.Failure != class || a.Action != action || a.FaultNode != "" {
		j.t.Errorf("want %v and %v; the attempt is %s", class, action, text(a))
	}
	for n := range v.Nodes() {
		if len(n.Faults) > 0 || n.LaunchFailures > 0 || n.Untested {
			j.t.Errorf("a node is charged: %s", text(n))
		}
	}
}

func TestAFailureIsUserCodeUnlessAFaultExplainsIt(t *testing.T) {
	silence := func(j *faultyJob) { j.see(2, &apiv1.InfrastructureFault{Kind: faultPeerSilent}) }
	refusal := func(j *faultyJob) { j.see(1, &apiv1.InfrastructureFault{Kind: faultPeerRefused, Peer: "n2"}) }
	noAnswer := func(j *faultyJob) { j.see(1, &apiv1.InfrastructureFault{Kind: faultNoController}) }
	late := func(j *faultyJob, isLate bool) {
		j.must(member, &logv1.EndStep{JobId: j.id, StepId: j.createStep(), Fence: j.fence, State: apiv1.StepState_STEP_STATE_FAILED, NotPrepared: isLate})
	}
	for name, c := range map[string]struct {
		before func(*faultyJob)
		want   apiv1.FailureClass
	}{
		"no fault":                      {func(*faultyJob) {}, classUserCode},
		"a silent peer":                 {silence, classHardware},
		"a refusing peer":               {refusal, classHardware},
		"a partition that has healed":   {func(j *faultyJob) { silence(j); j.wait(100) }, classHardware},
		"a partition long ago":          {func(j *faultyJob) { silence(j); j.wait(130) }, classUserCode},
		"a step after the partition":    {func(j *faultyJob) { silence(j); j.endStep(j.runStep(), 1, &apiv1.FailedTask{Code: 1}) }, classUserCode},
		"a report of a foreign node":    {func(j *faultyJob) { j.see(3, &apiv1.InfrastructureFault{Kind: faultPeerSilent}) }, classUserCode},
		"a late step":                   {func(j *faultyJob) { late(j, true) }, classHardware},
		"a step that a task has failed": {func(j *faultyJob) { late(j, false) }, classUserCode},
		"an outage that srun met":       {func(j *faultyJob) { j.ms += 60_000; noAnswer(j) }, classControlPlane},
		"an outage that nothing met":    {func(j *faultyJob) { j.ms += 60_000 }, classUserCode},
		"no answer without an outage":   {noAnswer, classHardware},
		"an agent's restart": {func(j *faultyJob) {
			refusal(j)
			n := j.m.s.Node(2)
			j.must(member, &logv1.JoinNode{Spec: n.Spec, Instance: n.Instance})
		}, classUserCode},
		"a task fails in a partition, and another hangs": {func(j *faultyJob) {
			step := j.runStep()
			silence(j)
			first := &apiv1.FailedTask{Code: 1, Time: j.stamp()}
			j.wait(600)
			j.endStep(step, 1, first)
		}, classHardware},
		"a task fails long after a partition": {func(j *faultyJob) {
			step := j.runStep()
			silence(j)
			j.wait(600)
			j.endStep(step, 1, &apiv1.FailedTask{Code: 1})
		}, classUserCode},
		"a step runs on without its input": {func(j *faultyJob) {
			step := j.runStep()
			j.see(2, &apiv1.InfrastructureFault{Kind: faultInputCut, StepId: &step})
			j.wait(600)
			j.endStep(step, 0, nil)
		}, classHardware},
		"the script runs on after a lost step": {func(j *faultyJob) {
			step := j.runStep()
			j.see(2, &apiv1.InfrastructureFault{Kind: faultTasksLost, StepId: &step})
			j.endStep(step, 0, nil)
			j.wait(600)
		}, classUserCode},
	} {
		t.Run(name, func(t *testing.T) {
			j := startFaultyJob(t, level.InfrastructureFaults, nil)
			c.before(j)
			j.exit(1)
			if c.want == classUserCode {
				j.expect(c.want, actionFail)
			} else {
				j.expect(c.want, actionInPlace)
			}
		})
	}
}

func TestAFaultDoesNotSpoilASuccess(t *testing.T) {
	j := startFaultyJob(t, level.InfrastructureFaults, nil)
	j.see(2, &apiv1.InfrastructureFault{Kind: faultPeerSilent})
	j.exit(0)
	j.expect(apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED, apiv1.RecoveryAction_RECOVERY_ACTION_UNSPECIFIED)
}

func TestAJobWithNoKillIsNeitherBlamedNorRestarted(t *testing.T) {
	j := startFaultyJob(t, level.InfrastructureFaults, func(spec *apiv1.JobSpec) { spec.NoKill = true })
	j.see(2, &apiv1.InfrastructureFault{Kind: faultPeerSilent})
	j.exit(1)
	j.expect(classHardware, actionFail)
}

func TestARecoveringJobRestartsBeforeItsScriptCanGoOnWithoutAStep(t *testing.T) {
	for name, lose := range map[string]func(*faultyJob){
		"lost tasks": func(j *faultyJob) {
			j.see(2, &apiv1.InfrastructureFault{Kind: faultTasksLost, StepId: new(j.runStep())})
		},
		"not prepared": func(j *faultyJob) {
			j.must(member, &logv1.EndStep{JobId: j.id, StepId: j.createStep(), Fence: j.fence, State: apiv1.StepState_STEP_STATE_FAILED, NotPrepared: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			j := startFaultyJob(t, level.InfrastructureFaults, func(spec *apiv1.JobSpec) { spec.AutomaticRecovery = true })
			lose(j)
			j.expect(classHardware, actionInPlace)
		})
	}
}

// Each attempt runs for long enough to count as progress.
func TestAJobCannotRestartForEverByClaimingFaults(t *testing.T) {
	j := startFaultyJob(t, level.InfrastructureFaults, nil)
	settings := j.m.s.Settings()
	for range settings.StalledTries + 1 {
		if j.m.s.Job(j.id).Status.State == jobPending {
			j.begin()
		}
		j.wait(int(settings.ProgressAfterS) + 5)
		j.see(1, &apiv1.InfrastructureFault{Kind: faultNoController})
		j.exit(1)
		j.reapEverywhere(j.id)
	}
	j.expect(classHardware, actionHold)
	if status := j.m.s.Job(j.id).Status; status.Held == 0 || !strings.Contains(status.Sentence, "its program may have caused") {
		t.Errorf("the job is %s", text(status))
	}
}

func TestAStepWithAKilledTaskDoesNotComplete(t *testing.T) {
	for featureLevel, want := range map[uint32]apiv1.StepState{
		level.InfrastructureFaults - 1: apiv1.StepState_STEP_STATE_COMPLETED, level.InfrastructureFaults: apiv1.StepState_STEP_STATE_FAILED,
	} {
		j := startFaultyJob(t, featureLevel, nil)
		step := j.runStep()
		j.report(1, j.id, j.fence, &logv1.StepEnded{StepId: step, Exits: exits(0, 1, 0, 0)})
		j.report(2, j.id, j.fence, &logv1.StepEnded{StepId: step, Exits: []*apiv1.TaskExit{{FirstRank: 1, Count: 1, Signal: records.SIGKILL, EndedBySupervisor: true}}})
		if got := j.check().Step(j.id, 1, step).State; got != want {
			t.Errorf("at level %d the step is %v", featureLevel, got)
		}
	}
}
