package fsm

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/level"
)

func TestANodeThatCannotPrepareAStepRestartsAJobThatRecovers(t *testing.T) {
	for _, c := range []struct {
		name                 string
		level                uint32
		recovers, usersFault bool
		want                 apiv1.FailureClass
	}{
		{name: "the node's fault", level: level.StepFailureRecovery, recovers: true, want: classHardware},
		{name: "the user's fault", level: level.StepFailureRecovery, recovers: true, usersFault: true},
		{name: "no recovery", level: level.StepFailureRecovery},
		{name: "lower level", level: level.StepFailureRecovery - 1, recovers: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			r.bootAt(c.level)
			r.join("n1", 8, 4)
			spec := batchSpec()
			spec.Requeue, spec.AutomaticRecovery = true, c.recovers
			job := r.submit(alice, spec)
			fence := r.start(job, r.placement(1, 0, 1))
			stepSpec := &apiv1.StepSpec{Name: "s", Args: []string{"s"}, WorkDir: "/", Resources: &apiv1.ResourceRequest{Ntasks: 1}}
			step := r.must(alice, &logv1.CreateStep{JobId: job, Spec: stepSpec}).StepId

			r.report(1, job, fence, &logv1.PrepareFailed{StepId: &step, Sentence: "no space is left", UsersFault: c.usersFault})

			view := r.check()
			attempt := view.Attempt(job, 1)
			restarts := attempt.FinalState == jobPending && attempt.FaultNode == "n1"
			if attempt.Failure != c.want || restarts != (c.want == classHardware) {
				t.Errorf("the attempt is %s", text(attempt))
			}
			if got := view.Step(job, 1, step); got.State != apiv1.StepState_STEP_STATE_FAILED {
				t.Errorf("the step is %s", text(got))
			}
		})
	}
}

func TestTheFirstOrderToEndAStepDecidesItsState(t *testing.T) {
	r := newRig(t)
	r.boot()
	r.join("n1", 8, 4)
	job := r.submit(alice, batchSpec())
	fence := r.start(job, r.placement(1, 0, 1))
	spec := &apiv1.StepSpec{Name: "s", Args: []string{"s"}, WorkDir: "/", Resources: &apiv1.ResourceRequest{Ntasks: 1}}
	step := r.must(alice, &logv1.CreateStep{JobId: job, Spec: spec}).StepId
	end := func(state apiv1.StepState) *apiv1.ErrorDetail {
		return r.do(member, &logv1.EndStep{JobId: job, StepId: step, Fence: fence, State: state}).Refusal
	}

	if refusal := end(apiv1.StepState_STEP_STATE_RUNNING); refusal.GetReason() != "STATE_INVALID" {
		t.Errorf("ending a step as running is answered {%v}", refusal)
	}
	for _, state := range []apiv1.StepState{apiv1.StepState_STEP_STATE_TIMEOUT, apiv1.StepState_STEP_STATE_FAILED} {
		if refusal := end(state); refusal != nil {
			t.Fatal(refusal)
		}
	}

	if got := r.check().Step(job, 1, step); !got.Ending || got.FinalState != apiv1.StepState_STEP_STATE_TIMEOUT {
		t.Errorf("the step is %s", text(got))
	}
}
