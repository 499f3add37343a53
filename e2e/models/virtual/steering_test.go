package virtual

import (
	"slices"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has days of changing nodes on which users also restart their jobs, and roll them back.

// steering is what such a day knows.
type steering struct {
	// rollbacks has, by job, the step to which it goes back after each attempt.
	rollbacks map[uint32]map[uint32]uint64
	// isAsking has the jobs whose last request has no answer yet.
	isAsking                  map[uint32]bool
	restarts, resumesAtTarget int
}

func steeringDay(seed uint64, b bugs) *sim {
	s := membershipDay(seed, b)
	s.steers = &steering{rollbacks: map[uint32]map[uint32]uint64{}, isAsking: map[uint32]bool{}}
	return s
}

func TestNoJobReturnsToABranchThatItsUserHasAbandoned(t *testing.T) {
	first, n := seeds(t, 6, 500)
	restarts, resumes := 0, 0
	for seed := first; seed < first+n; seed++ {
		s := steeringDay(seed, bugs{})
		s.verbose = n == 1
		if err := s.run(); err != nil {
			t.Fatalf("seed %d, after %v: %v", seed, s.now, err)
		}
		restarts, resumes = restarts+s.steers.restarts, resumes+s.steers.resumesAtTarget
	}
	if t.Logf("%d seeds: %d restarts, %d resumes at the step of a rollback", n, restarts, resumes); n > 3 && min(restarts, resumes) < int(n) {
		t.Error("that is too little to mean anything")
	}
}

// steer restarts one of the user's unfinished jobs, in whatever state it is, and mostly rolls it back.
func (u *user) steer() {
	s := u.s
	job := u.mine[max(0, len(u.mine)-1-s.rng.IntN(3))]
	if s.steers.isAsking[job] {
		return
	}
	restart := &apiv1.RestartRequest{GraceS: new(s.rng.Uint32N(3) * 300)}
	targets := slices.DeleteFunc(slices.Clone(s.files[job]), func(f *file) bool { return !f.known || s.isAbandoned(job, f.attempt, f.step, ^uint32(0)) })
	if len(targets) > 0 && s.chance(7000) {
		restart.FromStep = new(targets[max(0, len(targets)-1-s.rng.IntN(4))].step)
	}
	s.steers.isAsking[job] = true
	update := &logv1.UpdateJobs{HookSaw: s.canon.Revision(), Request: &apiv1.UpdateJobRequest{
		JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Restart{Restart: restart},
	}}
	u.ask(&request{job: job, cmd: &logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: update}}, done: func(r *logv1.Result) {
		delete(s.steers.isAsking, job)
		if r != nil && r.Refusal == nil && len(r.Refusals) == 0 {
			s.steers.restarts++
		}
	}})
}

// observeRestart notes in which attempt a rollback was accepted.
func (s *sim) observeRestart(a *apiv1.Attempt) {
	if a.Restart == nil || a.Restart.FromStep == nil {
		return
	}
	if s.steers.rollbacks[a.JobId] == nil {
		s.steers.rollbacks[a.JobId] = map[uint32]uint64{}
	}
	s.steers.rollbacks[a.JobId][a.Number] = a.Restart.GetFromStep()
}

// targetsBetween returns the steps of a job's rollbacks after one attempt's saves, and before a later attempt.
func (s *sim) targetsBetween(job, writer, reader uint32) (steps []uint64) {
	if s.steers == nil {
		return nil
	}
	for attempt, step := range s.steers.rollbacks[job] {
		if writer <= attempt && attempt < reader {
			steps = append(steps, step)
		}
	}
	slices.Sort(steps)
	return steps
}

func (s *sim) isAbandoned(job, writer uint32, step uint64, reader uint32) bool {
	targets := s.targetsBetween(job, writer, reader)
	return len(targets) > 0 && step > targets[0]
}

// isOwed reports whether an attempt must get at least as far as a file. Of the saves before a rollback, only its target is: a lower
// step may be of another branch.
func (s *sim) isOwed(p *supervisor, f *file) bool {
	if s.isSkippedForDefect(p, f) {
		return false
	}
	targets := s.targetsBetween(p.job, f.attempt, p.fence.Attempt)
	if len(targets) > 0 && f.step == targets[0] {
		s.steers.resumesAtTarget++
	}
	return len(targets) == 0 || f.step == targets[0]
}
