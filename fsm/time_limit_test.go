package fsm

import (
	"cmp"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAScriptThatExitsBecauseItsStepReachedTheJobsLimitHasTimedOut(t *testing.T) {
	const (
		limitMs          = 3600_000
		timedOut, failed = apiv1.JobState_JOB_STATE_TIMEOUT, apiv1.JobState_JOB_STATE_FAILED
		tooEarly         = -60_000
	)
	for _, c := range []struct {
		name  string
		level uint32
		// These times are counted from the job's limit. The script's report may come later than its end.
		stepEndMs, scriptEndMs, reportMs      int64
		stepTimesOut, isOvertaken, autoResume bool
		code                                  uint32
		want                                  apiv1.JobState
	}{
		{name: "it passes on the exit code", stepTimesOut: true, code: 143, want: timedOut},
		{name: "it hides the exit code", stepTimesOut: true, want: timedOut},
		{name: "it began late", stepTimesOut: true, scriptEndMs: -3000, code: 143, want: timedOut},
		{name: "its end comes first", stepTimesOut: true, isOvertaken: true, code: 143, want: timedOut},
		{name: "it would be restarted", stepTimesOut: true, autoResume: true, code: 143, want: timedOut},
		{name: "its steps would decide", stepTimesOut: true, autoResume: true, isOvertaken: true, want: timedOut},

		{name: "it finishes just in time", want: jobCompleted},
		{name: "it fails just in time", code: 1, want: failed},
		{name: "a step had a limit of its own", stepTimesOut: true, stepEndMs: tooEarly, want: jobCompleted},
		{name: "it leaves a step behind just in time", isOvertaken: true, scriptEndMs: -1000, reportMs: -1000, want: jobCompleted},
		{name: "no controller heard of its end in time", stepTimesOut: true, scriptEndMs: tooEarly, want: jobCompleted},
		{name: "it leaves a step behind, and is heard late", isOvertaken: true, scriptEndMs: -5000, want: jobCompleted},
		{name: "the level before", level: level.CutOffScripts - 1, stepTimesOut: true, code: 143, want: failed},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := startScript(t, cmp.Or(c.level, level.Max), func(spec *apiv1.JobSpec) {
				spec.TimeLimitS, spec.Recovery.AutoResume = limitMs/1000, &c.autoResume
			})
			limit := s.ms + limitMs
			step := s.srun("train")
			endStep := func() {
				s.ms = max(s.ms, limit+c.stepEndMs)
				ended := &logv1.StepEnded{StepId: step.Id, Exits: exits(0, 1, 0, 0), TimeLimit: c.stepTimesOut}
				s.report(1, s.job, s.fence, ended)
			}
			if !c.isOvertaken {
				endStep()
			}
			s.ms = limit + c.reportMs
			s.report(1, s.job, s.fence, &logv1.StepEnded{
				StepId: BatchStep, Exits: exits(0, 1, c.code, 0), ElapsedMs: uint64(limitMs + c.scriptEndMs),
			})
			if c.isOvertaken {
				endStep()
			}
			s.tell(&logv1.AttemptReaped{})
			if got := s.status(s.job).State; got != c.want {
				t.Errorf("the job is %s after %s", got, text(s.attempt()))
			}
		})
	}
}
