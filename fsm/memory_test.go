package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAScriptWhoseStepLacksMemoryFollowsTheRuleForThat(t *testing.T) {
	const failed = apiv1.JobState_JOB_STATE_FAILED
	failForMemory := &apiv1.RecoveryRule{Failure: classOutOfMemory, Action: actionFail}
	retryForMemory := &apiv1.RecoveryRule{Failure: classOutOfMemory, Action: actionInPlace}
	retryForCode := &apiv1.RecoveryRule{Failure: classUserCode, Action: actionInPlace}
	for _, c := range []struct {
		name                     string
		level                    uint32
		rule                     *apiv1.RecoveryRule
		autoResume, lacksMemory  bool
		isOvertaken, isRecovered bool
		class                    apiv1.FailureClass
		want                     apiv1.JobState
	}{
		{name: "fails", rule: failForMemory, autoResume: true, lacksMemory: true,
			class: classOutOfMemory, want: apiv1.JobState_JOB_STATE_OUT_OF_MEMORY},
		{name: "restarts", rule: retryForMemory, lacksMemory: true, class: classOutOfMemory, want: jobPending},
		{name: "the script's end comes first", rule: retryForMemory, lacksMemory: true, isOvertaken: true,
			class: classOutOfMemory, want: jobPending},
		{name: "another crash", rule: retryForMemory, class: classUserCode, want: failed},
		{name: "the script got over it", rule: retryForMemory, lacksMemory: true, isRecovered: true,
			class: classUserCode, want: failed},
		{name: "no rule about memory", rule: retryForCode, lacksMemory: true, class: classUserCode, want: jobPending},
		{name: "the level before", level: level.MemoryRules - 1, rule: retryForMemory, lacksMemory: true,
			class: classUserCode, want: failed},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.level == 0 {
				c.level = level.Max
			}
			s := startScript(t, c.level, func(spec *apiv1.JobSpec) {
				spec.Requeue = true
				spec.Recovery = &apiv1.RecoveryPolicy{AutoResume: &c.autoResume, Rules: []*apiv1.RecoveryRule{c.rule}}
			})
			step := s.srun("train")
			if c.isOvertaken {
				s.exit(&apiv1.Step{Id: BatchStep}, 137)
			}
			s.tell(&logv1.StepEnded{
				StepId: step.Id, Exits: []*apiv1.TaskExit{{Count: 1, Signal: 9, OutOfMemory: c.lacksMemory}},
				FirstFailure: &apiv1.FailedTask{Signal: 9, Time: s.stamp()},
			})
			if c.isRecovered {
				s.exit(s.srun("train --smaller"), 0)
			}
			if a := s.exitScript(137); a.Failure != c.class || s.status(s.job).State != c.want {
				t.Errorf("the job is %s after %s", s.status(s.job).State, text(a))
			}
		})
	}
}
