package checkpoint

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// sweep is a few jobs that declare one directory. Each saves in a subdirectory whose name says nothing about the job.
type sweep struct {
	random *rand.Rand
	jobs   []Writer
	files  string
	now    int64
	events []string
}

func newSweep(seed uint64) *sweep {
	s := &sweep{random: rand.New(rand.NewPCG(seed, 0))}
	for index := range uint32(2 + seed%2) {
		job := elementOf("0-2", index, 0, false)
		job.Attempts = nil
		if seed%4 < 2 {
			job.Job.Status = nil
		}
		s.jobs = append(s.jobs, job)
	}
	return s
}

func sweepDirectory(job int) string { return []string{"resnet/", "vit/", "mlp/"}[job] }

func (s *sweep) scan(job int) {
	s.jobs[job].scan(s.files, slices.Delete(slices.Clone(s.jobs), job, job+1)...)
}

func (s *sweep) hasSelfFenced(a *apiv1.Attempt) bool {
	const fenceWindow = 30
	return a.Failure == apiv1.FailureClass_FAILURE_CLASS_HARDWARE && s.now > a.EndTime.Seconds+fenceWindow
}

// advance lets one job take a step that its state allows. If the job starts, the result is what it resumes from.
func (s *sweep) advance(job int) (resume string) {
	s.now += 1 + s.random.Int64N(20)
	w := &s.jobs[job]
	var last *apiv1.Attempt
	if len(w.Attempts) > 0 {
		last = w.Attempts[len(w.Attempts)-1]
	}
	note := func(event string) {
		s.events = append(s.events, fmt.Sprintf("%d: %s %s", s.now, sweepDirectory(job), event))
	}
	switch choice := s.random.IntN(6); {
	case last == nil:
		note("starts")
		w.Attempts = append(w.Attempts, &apiv1.Attempt{StartTime: second(s.now)})
	case last.State == apiv1.AttemptState_ATTEMPT_STATE_ENDED:
		note("restarts")
		s.scan(job)
		resume, _ = w.outcome()
		w.Attempts = append(w.Attempts, &apiv1.Attempt{StartTime: second(s.now)})
	case choice < 3 && !s.hasSelfFenced(last):
		note("saves")
		s.files += fmt.Sprintf("%sstep%d@%[2]d ", sweepDirectory(job), s.now)
	case last.State == apiv1.AttemptState_ATTEMPT_STATE_ENDING:
		note("is cleaned up")
		if last.Failure != apiv1.FailureClass_FAILURE_CLASS_HARDWARE {
			s.scan(job)
		}
		last.State = apiv1.AttemptState_ATTEMPT_STATE_ENDED
	case choice == 3:
		note("scans")
		s.scan(job)
	default:
		last.State, last.EndTime = apiv1.AttemptState_ATTEMPT_STATE_ENDING, second(s.now)
		last.Failure = []apiv1.FailureClass{apiv1.FailureClass_FAILURE_CLASS_PREEMPTION, apiv1.FailureClass_FAILURE_CLASS_HARDWARE}[choice-4]
		note("is ended by " + last.Failure.String())
	}
	return resume
}

func TestNoJobOfASweepResumesFromASiblingsDirectory(t *testing.T) {
	resumes := 0
	for seed := range uint64(1000) {
		s := newSweep(seed)
		for range 30 {
			job := s.random.IntN(len(s.jobs))
			resume := s.advance(job)
			if resume == "" {
				continue
			}
			resumes++
			if !strings.HasPrefix(resume, sweepDirectory(job)) {
				t.Fatalf("seed %d: it resumes from %s after\n%s", seed, resume, strings.Join(s.events, "\n"))
			}
		}
	}
	if resumes == 0 {
		t.Error("no job resumed")
	}
}
