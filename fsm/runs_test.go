package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The leader's part is tested in sched/control. Only the logs of this package's tests are recorded at a release.

// startFiveDayRun starts an --auto-resume job with a limit of five days.
func startFiveDayRun(t *testing.T) *scriptRun {
	r := newRig(t)
	r.bootAt(level.ContinuedRuns)
	configuration := testConfiguration()
	configuration.Partitions[0].MaxTimeS = 240 * hourS
	r.must(root, &logv1.Configure{Configuration: configuration})
	r.join("n1", 8, 4)
	return r.submitScript(func(spec *apiv1.JobSpec) { spec.TimeLimitS = 120 * hourS })
}

func (s *scriptRun) reviewRun(isStalled bool) *apiv1.JobStatus {
	s.t.Helper()
	s.must(member, &logv1.ReviewRun{JobId: s.job, Attempt: s.fence.Attempt, IsStalled: isStalled})
	return s.status(s.job)
}

// courseIn returns another user's reservation of the run's node.
func (s *scriptRun) courseIn(hours int64) *apiv1.Reservation {
	r := s.reservation("course", hours, hours+2, "n1", "bob")
	r.IgnoreJobs = true
	return r
}

func TestTheCapOfARunFollowsAReservationAndIsAnnouncedADayAhead(t *testing.T) {
	s := startFiveDayRun(t)
	s.exitScript(1)
	s.must(root, creating(s.courseIn(10)))
	s.begin()
	expect := func(hours uint32, isWarned bool) {
		t.Helper()
		status := s.reviewRun(false)
		isCapped := status.Cap.GetName() == "course" && status.TimeLimitS < hours*hourS && status.TimeLimitS > (hours-1)*hourS
		if !isCapped || s.attempt().TimeLimitS != status.TimeLimitS || (status.EndWarning != nil) != isWarned {
			t.Fatalf("want a cap just below %d h, warned %v: %s", hours, isWarned, text(status))
		}
	}
	expect(10, true)
	s.must(root, changing(s.courseIn(50)))
	expect(50, false)
	s.ms += 25 * hourMs
	expect(50, false)
	s.ms += 2 * hourMs
	expect(50, true)

	s.ms += 23 * hourMs
	s.must(member, &logv1.EndAttempt{JobId: s.job, Fence: s.fence, Failure: classTimeLimit})
	s.tell(&logv1.AttemptReaped{})
	status := s.status(s.job)
	if s.attempt().Failure != classPreemption || status.State != apiv1.JobState_JOB_STATE_PENDING || status.TimeLimitS != 120*hourS {
		t.Errorf("the run does not wait with its whole limit after its cap: %s", text(status))
	}
}

func TestARunWithoutACapIsWarnedOfItsOwnLimitOnly(t *testing.T) {
	s := startFiveDayRun(t)
	s.must(root, creating(s.courseIn(10)))
	if status := s.reviewRun(false); status.Cap != nil || status.EndWarning != nil {
		t.Errorf("an attempt that started with its whole limit has: %s", text(status))
	}
	s.ms += 97 * hourMs
	if status := s.reviewRun(false); status.EndWarning == nil {
		t.Errorf("no warning 23 h before the limit: %s", text(status))
	}
}

func TestOnlyARunThatWaitsCanBeStalled(t *testing.T) {
	s := startFiveDayRun(t)
	if status := s.reviewRun(true); status.Intervention != nil {
		t.Errorf("a running job has %v", status.Intervention)
	}
	s.exitScript(1)
	for _, isStalled := range []bool{true, false, true} {
		if got := s.reviewRun(isStalled).Intervention; (got.GetKind() == apiv1.Intervention_KIND_CANNOT_RESTART) != isStalled {
			t.Errorf("after the verdict %v the job has %v", isStalled, got)
		}
	}
	s.begin()
	if got := s.status(s.job).Intervention; got != nil {
		t.Errorf("the restarted job has %v", got)
	}
	s.wantRefusal("a review of the attempt before", member, &logv1.ReviewRun{JobId: s.job, Attempt: 1, IsStalled: true}, "ATTEMPT_STALE")
}
