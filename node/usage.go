package node

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/node/workorder"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Usage returns what the tasks of a job's running steps use on this node, by step and rank; a nil step means all steps. counted
// reports that cgroups accounted the CPU time, which then includes processes that have exited. Without cgroups, a process that has
// both cleared its environment and left its parents is missed.
func (a *Agent) Usage(job uint32, step *uint32) (tasks []*nodev1.TaskUsage, counted bool) {
	return usage.Sample(a.runningSteps(job, step))
}

// listTrainingSteps returns a job's running steps without its services, whose output and files say nothing about a training.
func (a *Agent) listTrainingSteps(job uint32, only *uint32) []usage.Step {
	return slices.DeleteFunc(a.runningSteps(job, only), func(s usage.Step) bool { return s.IsService })
}

// listTrainingProcesses includes the steps that are starting, whose tasks run before their supervisor has said so.
func (a *Agent) listTrainingProcesses(job uint32) map[uint32][]int {
	steps := a.listSteps(job, nil, reconcile.PhaseStarting, reconcile.PhaseRunning)
	return usage.ListProcesses(slices.DeleteFunc(steps, func(s usage.Step) bool { return s.IsService }))
}

func (a *Agent) sampleServices(job uint32) []*nodev1.TaskUsage {
	tasks, _ := usage.Sample(slices.DeleteFunc(a.runningSteps(job, nil), func(s usage.Step) bool { return !s.IsService }))
	return tasks
}

func (a *Agent) runningSteps(job uint32, only *uint32) []usage.Step {
	return a.listSteps(job, only, reconcile.PhaseRunning)
}

func (a *Agent) listSteps(job uint32, only *uint32, phases ...reconcile.Phase) []usage.Step {
	a.mu.Lock()
	defer a.mu.Unlock()
	var steps []usage.Step
	for key, at := range a.attempts.all {
		if key.Job != job {
			continue
		}
		for id, s := range at.steps {
			selected := only == nil || *only == id
			if !selected || !slices.Contains(phases, s.phase) {
				continue
			}
			order := s.record.GetOrder()
			found := usage.Step{
				ID: id, Cookie: s.record.GetCookie(), Ranks: order.GetSteps()[0].GetRanks(), FeatureLevel: order.GetFeatureLevel(),
				State: s.observed, IsService: workorder.IsService(order),
			}
			if a.cfg.Groups != nil {
				found.Cgroup = a.cfg.Groups.Find(cgroup.Name{Job: key.Job, Attempt: key.Attempt, Step: id, IsStep: true})
			}
			steps = append(steps, found)
		}
	}
	slices.SortFunc(steps, func(x, y usage.Step) int { return cmp.Compare(x.ID, y.ID) })
	return steps
}

// liveCookies returns the cookies of the steps that have not ended.
func (a *Agent) liveCookies() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var cookies []string
	for _, at := range a.attempts.all {
		for _, s := range at.steps {
			if !s.phase.IsOver() {
				cookies = append(cookies, s.record.GetCookie())
			}
		}
	}
	return cookies
}
