package fsm

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAShortageIsWaitedOutWithGrowingPausesUnlessNoNodeEverConfirmsIt(t *testing.T) {
	for code, want := range map[string]apiv1.JobState{"UNREACHABLE_1": jobPending, "": apiv1.JobState_JOB_STATE_FAILED} {
		r := twoNodes(t)
		spec := batchSpec()
		spec.Requeue, spec.AutomaticRecovery = true, true
		job := r.submit(alice, spec)
		runOutOfSpace := func() *apiv1.JobStatus {
			fence := r.start(job, r.placement(1, 0, 1))
			if needed := r.status(job).Intervention; needed != nil {
				t.Fatalf("a running job has the intervention %s", text(needed))
			}
			fault := &apiv1.StorageFault{Code: code, Directory: "/data", Message: "/data is full", NeededBytes: 1}
			r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 1, 0), StorageFault: fault})
			r.report(1, job, fence, &logv1.AttemptReaped{})
			return r.status(job)
		}
		var pauseS int64
		for range maxUnconfirmedShortages {
			s := runOutOfSpace()
			if s.Held != 0 || s.StalledRestarts != 0 || s.Intervention.GetKind() != interventionFullStorage {
				t.Fatalf("the job is %s", text(s))
			}
			pauseS = s.NotBefore.Seconds - r.ms/1000
		}
		if pauseS < longestFullPauseS/2 || pauseS > longestFullPauseS {
			t.Errorf("the last pause is %d s", pauseS)
		}
		if s := runOutOfSpace(); s.State != want {
			t.Errorf("with the condition %q the job is %s", code, text(s))
		}
	}
}
