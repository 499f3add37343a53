package control

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A throttled array runs as many elements at a time as it may, every one once, and no placement of it is refused.
func TestAnArrayRunsEachElementOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		for _, a := range r.cluster(2) {
			a.tidy.Store(true)
		}
		s := spec(1)
		s.Resources.GpusPerNode, s.Array, s.ArrayThrottle = 1, "0-39", 5
		array := r.submit(s)
		most := 0
		r.eventually(10*time.Minute, "all have ended", func() bool {
			v := r.log.View()
			running := 0
			for j := range v.ArrayRecords(array, true) {
				if j.Status.State != apiv1.JobState_JOB_STATE_RUNNING || j.Status.Completing {
					continue
				}
				running++
				if a := v.Attempt(j.Id, 1); time.Since(a.StartTime.AsTime()) > time.Second {
					r.must(&logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{JobId: j.Id, Fence: a.Fence,
						Failure: apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, Sentence: "x"}}})
				}
			}
			most = max(most, running)
			return v.ArrayUse(array).Active == 0
		})
		v := r.log.View()
		for index := range uint32(40) {
			if j := v.Element(array, index); j == nil || j.Status.Attempt != 1 || j.Status.State != apiv1.JobState_JOB_STATE_TIMEOUT {
				t.Errorf("element %d is %v", index, j)
			}
		}
		if most != 5 {
			t.Errorf("up to %d ran at a time", most)
		}
		if len(r.log.refused) > 0 {
			t.Errorf("refused were %v", r.log.refused)
		}
		if err := fsm.CheckInvariants(v); err != nil {
			t.Error(err)
		}
	})
}

func TestAThrottledArraySaysWhyItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(2)
		s := spec(1)
		s.Resources.GpusPerNode, s.Array, s.ArrayThrottle = 1, "0-9", 2
		array := r.submit(s)
		after := spec(1)
		after.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY, JobId: array}}
		next := r.submit(after)
		r.eventually(time.Minute, "the rest waits for the throttle", func() bool {
			return r.job(array).Status.Reason == apiv1.WaitReason_WAIT_REASON_JOB_ARRAY_TASK_LIMIT
		})
		if got := r.job(array).Status.ArrayIndexes; got != "2-9" {
			t.Errorf("%s wait", got)
		}
		time.Sleep(time.Minute)
		if s := r.job(next).Status; s.Reason != apiv1.WaitReason_WAIT_REASON_DEPENDENCY {
			t.Errorf("the job after the array is %v", s)
		}
	})
}

func TestAJobThatCannotEndBeforeItsDeadlineIsEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		s := spec(1)
		s.TimeLimitS, s.Deadline = 60, timestamppb.New(time.Now().Add(3*time.Minute))
		job := r.submit(s)
		took := r.eventually(10*time.Minute, "it has missed its deadline", func() bool { return r.job(job).Status.State == apiv1.JobState_JOB_STATE_DEADLINE })
		if took < 2*time.Minute || took > 2*time.Minute+5*time.Second {
			t.Errorf("after %v: %s", took, fmt.Sprint(r.job(job).Status))
		}
	})
}

func TestTheLeaderFinishesTheDependenciesThatAnEntryLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(1)
		held := spec(1)
		held.Hold = true
		first := r.submit(held)
		last := first
		for range 2000 {
			s := spec(1)
			s.KillOnInvalidDependency = true
			s.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: last}}
			last = r.submit(s)
		}
		r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{first}}}})
		r.eventually(time.Second, "the last job is cancelled", func() bool { return fsm.Ended(r.job(last).Status.State) })
		if r.log.count(&logv1.Command_ResolveDependencies{}) == 0 {
			t.Error("one entry has cancelled the whole chain")
		}
	})
}
