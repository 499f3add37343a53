package node

import (
	"context"
	"fmt"
	"slices"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/internal/wake"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
)

// reapGroups makes sure that nothing of an attempt is left in its control groups and private directories. It is tried
// again until that is so; false if ctx ended before. While another placement of the attempt is here they are that one's.
//
// Processes that sleep in the kernel whatever is sent to them do not hold it up for ever: once the controllers have been told in a
// condition that the devices of those are not to be used, the rest of the attempt is given back.
func (a *Agent) reapGroups(ctx context.Context, at *attempt) bool {
	job, attempt := at.record.GetJobId(), at.record.GetFence().GetAttempt()
	for began, said := a.boot(), ""; ; {
		if a.placedAgain(at) {
			return true
		}
		left, err := a.haunted(at), error(nil)
		abandoned := len(left) > 0 // Their step has waited for them.
		if abandoned {
			err = fmt.Errorf("%s: a driver or a file system keeps it; end that, or boot the node anew", cgroup.Describe(left))
		} else {
			left, err = a.isolation.Destroy(ctx, confine.Attempt{Job: job, Number: attempt})
		}
		if ctx.Err() != nil {
			return false
		}
		if err == nil {
			return true
		}
		if (abandoned || a.boot()-began >= a.timeouts.stuckAfter) && a.quarantined(at, left) {
			a.log.Error("an attempt is reported as reaped without processes that nothing ends; their devices get no new work", "job", job,
				"attempt", attempt, "processes", cgroup.Describe(left))
			return true
		}
		if err.Error() != said {
			said = err.Error()
			a.log.Error("something of an attempt is left; it is not reported as reaped, and tried again", "job", job, "attempt", attempt, "err", err)
		}
		if !wake.Sleep(ctx, attachRetry) {
			return false
		}
	}
}

// quarantined reports whether all processes that are left sleep in the kernel, and the controllers know that their devices are not to be
// used: since that was noted here they have granted a Sync, each of which says everything that is wrong with the node.
func (a *Agent) quarantined(at *attempt, left []cgroup.Process) bool {
	if len(left) == 0 || slices.ContainsFunc(left, func(p cgroup.Process) bool { return p.State != "D" }) {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(at.steps) == 0 {
		return false // nobody knows which devices it has
	}
	if at.noted == 0 {
		at.noted = a.boot()
		for _, s := range at.steps {
			a.selfCheck.AddStuck(s.describeStuck(&supervisorv1.StepState{Stuck: run.StuckProcesses(left)}))
			break // a process is noted once, and with the devices of the attempt
		}
	}
	return a.lease.RenewedAt() > at.noted+a.timeouts.stuckAfter/10
}

// placedAgain reports whether another placement of the same attempt is on the node and not over.
func (a *Agent) placedAgain(at *attempt) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for key, other := range a.attempts {
		if other != at && key.job == at.record.GetJobId() && key.attempt == at.record.GetFence().GetAttempt() && !other.record.GetReaped() {
			return true
		}
	}
	return false
}

// haunted are the processes of the attempt's steps that nothing could end when their steps ended, as far as they still live.
func (a *Agent) haunted(at *attempt) []cgroup.Process {
	a.mu.Lock()
	defer a.mu.Unlock()
	var left []cgroup.Process
	for _, s := range at.steps {
		left = append(left, run.Haunted(s.final)...)
	}
	return left
}

// describeStuck returns the unkillable processes in a state of the step, with the devices of its attempt. a.mu is held.
func (s *step) describeStuck(state *supervisorv1.StepState) []conditions.StuckProcess {
	order := s.record.GetOrder()
	var stuck []conditions.StuckProcess
	for _, p := range state.GetStuck() {
		stuck = append(stuck, conditions.StuckProcess{
			Step: label(s.key, s.id), PID: p.GetPid(), StartTicks: p.GetStartTicks(), Name: p.GetName(), WaitsIn: p.GetWaitsIn(),
			GPUs: order.GetGpuMask(), CPUs: order.GetCpuMask(),
		})
	}
	return stuck
}

// unreapedAttempts returns the attempts whose cgroups and private directories are still in use.
func (a *Agent) unreapedAttempts() []confine.Attempt {
	a.mu.Lock()
	defer a.mu.Unlock()
	var live []confine.Attempt
	for key, at := range a.attempts {
		if !at.record.GetReaped() {
			live = append(live, confine.Attempt{Job: key.job, Number: key.attempt})
		}
	}
	return live
}
