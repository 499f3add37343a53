package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAJobThatEndsInTheQueueHasNoStartTime(t *testing.T) {
	for _, featureLevel := range []uint32{level.EndInQueue - 1, level.EndInQueue} {
		r := newRig(t)
		r.bootAt(featureLevel)
		r.join("n1", 4, 2)
		job := r.submit(alice, requeueableSpec())
		r.requeueAndCleanUp(job, r.start(job, r.placement(1, 0, 1)), 1)
		r.ms += 25_000

		r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job}})

		r.expectJob(job, jobCancelled, 0)
		start := r.m.s.Job(job).Status.StartTime
		if keepsStart := featureLevel < level.EndInQueue; (start != nil) != keepsStart {
			t.Errorf("at level %d the job's start time is %v", featureLevel, start)
		}
		if r.m.s.Attempt(job, 1).StartTime == nil {
			t.Errorf("at level %d the attempt has lost its start time", featureLevel)
		}
	}
}
