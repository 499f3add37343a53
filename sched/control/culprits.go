package control

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/submit"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

const (
	// trialPasses bounds the passes of one trial. A pass that stops at its limits resumes there, so these reach far into a queue.
	trialPasses = 100
	// sweepFrom is the number of equal culprits from which their owner's other equal jobs are set aside without a trial. No job is
	// placed during a search, and a sweep of thousands of jobs would need thousands of trials.
	sweepFrom = 8
)

// culpritSearch finds the jobs on which the planner panics, by planning with parts of the queue. It proposes nothing.
type culpritSearch struct {
	r    *leaderTerm
	ctx  context.Context
	view *fsm.View
	// suspects are the active jobs. Those with nodes come first, so that of two jobs that fail only together the pending one is held.
	suspects []uint32
	// position is the index in suspects of each job that is not set aside.
	position map[uint32]int
	culprits []*apiv1.Job
}

// setCulpritsAside follows on a panic of the planner, and reports whether it has found a job that causes one.
func (r *leaderTerm) setCulpritsAside(ctx context.Context) bool {
	s := &culpritSearch{r: r, ctx: ctx, view: r.cfg.Replica.View(), position: map[uint32]int{}}
	var pending []uint32
	for job := range s.view.ScanActiveJobs(0) {
		switch {
		case r.setAside.has(job):
		case job.Status.State == apiv1.JobState_JOB_STATE_PENDING:
			pending = append(pending, job.Id)
		default:
			s.suspects = append(s.suspects, job.Id)
		}
	}
	s.suspects = append(s.suspects, pending...)
	for i, id := range s.suspects {
		s.position[id] = i
	}
	// If the simplest job fails everywhere, the fault is the cluster's, and every job would look like a culprit.
	if len(s.suspects) > 0 && slices.ContainsFunc(s.view.Configuration().GetPartitions(), s.canPlanSimplestJob) {
		s.bisect(0, len(s.suspects))
	}
	return len(s.culprits) > 0
}

// bisect sets aside the culprits in suspects[from:to]. Invariant: the planner survives the remaining jobs before from.
func (s *culpritSearch) bisect(from, to int) {
	switch {
	case s.survives(to):
	case to-from > 1:
		middle := (from + to) / 2
		s.bisect(from, middle)
		s.bisect(middle, to)
	case s.survives(from) && !s.survives(to): // A panic that comes and goes is no proof.
		s.convict(s.view.Job(s.suspects[from]))
	}
}

func (s *culpritSearch) convict(culprit *apiv1.Job) {
	s.r.log.Error("the scheduler panics on a job, which is set aside", "job", culprit.Id)
	s.culprits = append(s.culprits, culprit)
	s.exclude(culprit.Id)
	differs := func(job *apiv1.Job) bool {
		return job.Owner.Uid != culprit.Owner.Uid || job.Status.State != apiv1.JobState_JOB_STATE_PENDING || job.Status.Partition != culprit.Status.Partition ||
			job.Status.TimeLimitS != culprit.Status.TimeLimitS || !proto.Equal(job.Spec.Resources, culprit.Spec.Resources)
	}
	if len(slices.DeleteFunc(slices.Clone(s.culprits), differs)) < sweepFrom {
		return
	}
	for job := range s.view.ScanActiveJobs(culprit.Id + 1) {
		if !differs(job) {
			s.exclude(job.Id)
		}
	}
}

func (s *culpritSearch) exclude(id uint32) {
	s.r.setAside.add(id)
	delete(s.position, id)
}

// survives reports whether a new planner gets through the first count suspects without a panic. It is true once ctx has ended.
func (s *culpritSearch) survives(count int) bool {
	return wake.Catch(func() {
		p, at := s.load(count)
		for pass := 0; pass < trialPasses && s.ctx.Err() == nil; pass++ {
			d := p.mirror.Plan(at, s.r.c.limits)
			commands, _ := p.makeCommands(s.view, d)
			p.explanation(d)
			if d.Complete || len(commands) > 0 {
				return
			}
		}
	}) == nil || s.ctx.Err() != nil
}

func (s *culpritSearch) canPlanSimplestJob(partition *apiv1.Partition) bool {
	return wake.Catch(func() {
		p, at := s.load(0)
		spec := &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_BATCH, Partitions: []string{partition.Name}, Resources: &apiv1.ResourceRequest{NodesMin: 1}}
		job := submit.Draft(s.view, spec, &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "root"})
		p.mirror.View().Try(at, s.r.c.limits, mirror.Job(s.view, job))
	}) == nil
}

// load returns a new planner that has only the first count suspects, and its time.
func (s *culpritSearch) load(count int) (*planning, sched.Time) {
	p := newPlanning(s.r)
	p.mirror.LeavesOut = func(job *apiv1.Job) bool {
		position, isSuspect := s.position[job.Id]
		return !isSuspect || position >= count
	}
	for p.followState(s.view); p.mirror.IsReading() && s.ctx.Err() == nil; {
		p.mirror.ReadOn(s.view)
	}
	p.mirror.Reweigh(s.view, clustertime.Now())
	return p, sched.Time(now(s.view).UnixMilli())
}
