package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

const (
	// heldByOperator is the value of JobStatus.held that the job's owner cannot release.
	heldByOperator  = 2
	setAsideMessage = "held because the scheduler failed on it, which is a bug in Muster: ask an operator to release it, or submit it again with other options"
)

// setAside has the jobs that a control loop has panicked on. The planner leaves them out. One that runs keeps running. One that is
// pending is held, and marked in the state, so that later leaders leave it out too.
type setAside struct {
	mu   sync.Mutex
	jobs map[uint32]*setAsideJob
}

type setAsideJob struct {
	// heldAt is the revision at which the job was first seen held; zero before.
	heldAt state.Rev
	// isExplained belongs to tendSetAside.
	isExplained bool
}

func (s *setAside) add(id uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.jobs == nil {
		s.jobs = map[uint32]*setAsideJob{}
	}
	s.jobs[id] = &setAsideJob{}
}

// has reports whether a job was set aside, and has not been released since.
func (s *setAside) has(job *apiv1.Job) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	entry := s.jobs[job.Id]
	if entry == nil {
		return false
	}
	revision := state.RevOf(job.Revision)
	if entry.heldAt == (state.Rev{}) && job.Status.Held == heldByOperator {
		entry.heldAt = revision
	}
	isReleased := entry.heldAt != (state.Rev{}) && job.Status.Held == 0 && revision.Compare(entry.heldAt) > 0
	return !isReleased
}

// prune forgets the jobs that have ended or were released, and returns the others.
func (s *setAside) prune(v *fsm.View) map[uint32]*setAsideJob {
	s.mu.Lock()
	jobs := maps.Clone(s.jobs)
	s.mu.Unlock()
	for id, entry := range jobs {
		if job := v.Job(id); job != nil && !fsm.Ended(job.Status.State) && s.has(job) {
			continue
		}
		delete(jobs, id)
		s.mu.Lock()
		if s.jobs[id] == entry { // It may have been set aside again meanwhile.
			delete(s.jobs, id)
		}
		s.mu.Unlock()
	}
	return jobs
}

// tendSetAside is the control loop that holds the jobs that were set aside, and keeps the alarm about them.
func (r *leaderTerm) tendSetAside(ctx context.Context) error {
	if !wake.Sleep(ctx, alarmPoll) { // A new leader places jobs first.
		return nil
	}
	for job := range r.cfg.Replica.View().ScanActiveJobs(0) {
		if mirror.IsSetAside(job) {
			r.setAside.add(job.Id)
		}
	}
	for {
		v := r.cfg.Replica.View()
		jobs := r.setAside.prune(v)
		r.holdSetAside(ctx, v, jobs)
		r.alarm("set aside", describeSetAside(slices.Sorted(maps.Keys(jobs))))
		if r.cfg.Observer != nil {
			r.cfg.Observer.AlarmChecked("panic", r.c.panicAlarms() != nil)
		}
		if !wake.Sleep(ctx, alarmPoll) {
			return nil
		}
	}
}

// holdSetAside holds some of the pending jobs, and tells their owners why. What fails is tried again at the next call.
func (r *leaderTerm) holdSetAside(ctx context.Context, v *fsm.View, jobs map[uint32]*setAsideJob) {
	// With an attempt, a job id names one record, and not a whole array.
	hold := &apiv1.UpdateJobRequest{Attempt: 1, Change: &apiv1.UpdateJobRequest_Hold{Hold: true}}
	explain := &logv1.ExplainJobs{}
	for id, entry := range jobs {
		if entry.isExplained || v.Job(id).Status.State != apiv1.JobState_JOB_STATE_PENDING || len(hold.JobIds) == explainMost {
			continue
		}
		reason := &logv1.JobReason{JobId: id, Reason: apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN, Sentence: setAsideMessage}
		reason.Obstacle = &apiv1.Obstacle{Kind: apiv1.Obstacle_KIND_SCHEDULER_FAULT}
		if !mirror.IsSetAside(v.Job(id)) {
			hold.JobIds, explain.Reasons = append(hold.JobIds, id), append(explain.Reasons, reason)
		}
	}
	if len(hold.JobIds) == 0 {
		return
	}
	for _, cmd := range []*logv1.Command{
		{Op: &logv1.Command_UpdateJobs{UpdateJobs: &logv1.UpdateJobs{Request: hold}}},
		{Op: &logv1.Command_ExplainJobs{ExplainJobs: explain}},
	} {
		if result, err := r.decide(ctx, cmd); err != nil || result.GetRefusal() != nil {
			r.log.Warn("could not hold the jobs that were set aside; retrying", "error", err, "sentence", result.GetRefusal().GetSentence())
			return
		}
	}
	for _, id := range hold.JobIds {
		jobs[id].isExplained = true
		if job := r.cfg.Replica.View().Job(id); job != nil {
			r.setAside.has(job) // It must see the hold to recognise a release.
		}
	}
}

func describeSetAside(ids []uint32) string {
	if len(ids) == 0 {
		return ""
	}
	var names []string
	for _, id := range ids[:min(len(ids), maxNamedJobs)] {
		names = append(names, "job "+strconv.FormatUint(uint64(id), 10))
	}
	if len(ids) > maxNamedJobs {
		names = append(names, fmt.Sprintf("%d more", len(ids)-maxNamedJobs))
	}
	return "a bug in Muster makes the scheduler fail on " + strings.Join(names, ", ") + ". Such a job is held if it is pending, and keeps running " +
		"otherwise: cancel it, or run `scontrol release` for it after an upgrade"
}
