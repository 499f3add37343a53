package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// startInCourse starts a job of four hours in a reservation of four hours. Its start takes 20 s, so it ends just after the reservation.
func startInCourse(t *testing.T, at uint32, resumes bool) (*scriptRun, *apiv1.Reservation) {
	r := newRig(t)
	r.bootAt(at)
	r.join("n1", 8, 4)
	course := r.reservation("course", 0, 4, "n1", "alice")
	course.EndTime.Seconds += 5
	r.must(root, creating(course))
	spec := batchSpec()
	spec.TimeLimitS, spec.Reservation = 4*hourS, "course"
	if resumes {
		spec.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true)}
	}
	s := &scriptRun{rig: r, job: r.submit(alice, spec)}
	if refusal := r.put(s.job, "course", 1); refusal != nil {
		t.Fatal(refusal)
	}
	r.ms += 20_000
	s.fence = r.m.s.Attempt(s.job, 1).Fence
	r.must(member, &logv1.StartAttempt{JobId: s.job, Fence: s.fence, Prepared: prepared(r.placement(1, 1, 1))})
	r.ms += hourMs
	return s, course
}

// endIn moves the end of a reservation to some seconds from now, and returns in how many seconds the job ends then.
func (s *scriptRun) endIn(old *apiv1.Reservation, seconds int64, isFlex bool) int64 {
	s.t.Helper()
	r := s.reservation(old.Name, 0, 0, old.NodeList, old.Users...)
	r.StartTime, r.Flex = old.StartTime, isFlex
	r.EndTime.Seconds += seconds
	s.must(root, changing(r))
	a := s.attempt()
	return a.StartTime.Seconds + int64(a.TimeLimitS) - (r.EndTime.Seconds - seconds)
}

func TestAJobEndsWithItsShortenedReservation(t *testing.T) {
	s, course := startInCourse(t, level.KeptBounds, false)
	if leftS := s.endIn(course, 600, false); leftS != 600 || s.status(s.job).Cap.GetName() != "course" {
		t.Fatalf("the job has %d s left: %s", leftS, text(s.status(s.job)))
	}
	if s.endIn(course, 9*hourS, false); s.attempt().TimeLimitS != 4*hourS || s.status(s.job).Cap != nil {
		t.Fatalf("an extension has not given the limit back: %s", text(s.status(s.job)))
	}
	s.endIn(course, 10, false)
	next := s.reservation("next", 0, 1, "n1", "bob")
	next.StartTime.Seconds += 10
	s.must(root, creating(next))
	s.ms += 10_000
	s.must(member, &logv1.EndAttempt{JobId: s.job, Fence: s.fence, Failure: classTimeLimit})
	s.tell(&logv1.AttemptReaped{})
	if status := s.status(s.job); status.State != apiv1.JobState_JOB_STATE_TIMEOUT {
		t.Errorf("the job has ended as %s", text(status))
	}
}

func TestARunGetsItsWholeNoticeWhenItsReservationIsShortened(t *testing.T) {
	s, course := startInCourse(t, level.KeptBounds, true)
	leftS, noticeS := s.endIn(course, 10, false), int64(s.m.s.Settings().PreemptGraceS)
	if leftS < noticeS || leftS > noticeS+2 || int64(s.attempt().LimitNoticeS) != noticeS {
		t.Errorf("the job has %d s left, and a notice of %d s", leftS, s.attempt().LimitNoticeS)
	}
}

func TestAJobKeepsItsLimitUnlessItsReservationEndsSooner(t *testing.T) {
	for name, test := range map[string]struct {
		level  uint32
		change func(*scriptRun, *apiv1.Reservation)
	}{
		"a slow start":    {level.KeptBounds, func(*scriptRun, *apiv1.Reservation) {}},
		"an extension":    {level.KeptBounds, func(s *scriptRun, r *apiv1.Reservation) { s.endIn(r, 9*hourS, false) }},
		"FLEX":            {level.KeptBounds, func(s *scriptRun, r *apiv1.Reservation) { s.endIn(r, 600, true) }},
		"the level below": {level.KeptBounds - 1, func(s *scriptRun, r *apiv1.Reservation) { s.endIn(r, 600, false) }},
		"a deletion": {level.KeptBounds, func(s *scriptRun, r *apiv1.Reservation) {
			s.must(root, &logv1.ChangeReservation{Request: &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: r.Name}}})
		}},
	} {
		s, course := startInCourse(t, test.level, true)
		test.change(s, course)
		if status := s.reviewRun(false); status.Cap != nil || s.attempt().TimeLimitS != 4*hourS {
			t.Errorf("%s has capped the job: %s", name, text(status))
		}
	}
}
