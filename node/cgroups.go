package node

import (
	"context"
	"fmt"
	"maps"
	"slices"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// reapCgroups retries until nothing of an attempt is left in its cgroups and private directories. It returns false if ctx ended first.
//
// Processes in uninterruptible sleep do not hold the attempt for ever. Once the controllers know the condition that keeps their
// devices out of service, the rest of the allocation is released.
func (a *Agent) reapCgroups(ctx context.Context, at *attempt) bool {
	id := confine.Attempt{Job: at.record.GetJobId(), Number: at.record.GetFence().GetAttempt()}
	log := a.log.With("job", id.Job, "attempt", id.Number)
	began, lastLogged := a.boot(), ""
	for !a.hasOtherPlacement(at) { // which has taken the cgroups over
		var err error
		inSessions := a.sessions.End(ctx, id)
		survivors := a.unkillableProcesses(at)
		alreadyWaited := len(survivors) > 0
		if alreadyWaited {
			survivors = append(survivors, inSessions...)
			err = fmt.Errorf("%s: blocked in a driver or a file system; repair that, or reboot the node", cgroup.Describe(survivors))
		} else {
			survivors, err = a.isolation.Destroy(ctx, id)
		}
		if ctx.Err() != nil {
			return false
		}
		if err == nil {
			return true
		}
		waitedEnough := alreadyWaited || a.boot()-began >= a.timeouts.stuckAfter
		if waitedEnough && a.quarantine(at, survivors) {
			log.Error("confirming the cleanup of an attempt despite unkillable processes; their devices get no new work",
				"processes", cgroup.Describe(survivors))
			return true
		}
		if err.Error() != lastLogged {
			lastLogged = err.Error()
			log.Error("the cleanup of an attempt is incomplete; retrying", "err", err)
		}
		if !wake.Sleep(ctx, retryPause) {
			return false
		}
	}
	return true
}

// quarantine takes the attempt's devices out of service if all survivors are in uninterruptible sleep. It returns true once the
// controllers know that: they have granted a Sync that was sent well after the condition was raised.
func (a *Agent) quarantine(at *attempt, survivors []cgroup.Process) bool {
	mayStillExit := func(p cgroup.Process) bool { return p.State != "D" }
	if len(survivors) == 0 || slices.ContainsFunc(survivors, mayStillExit) {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	order := at.knownOrder(a.control.desired)
	if order == nil {
		return false // its devices are unknown
	}
	if at.noted == 0 {
		at.noted = a.boot()
		step := uint32(cgroup.FencedSessionStep) // Without a step here, they are those of login sessions.
		if len(at.steps) > 0 {
			step = slices.Min(slices.Collect(maps.Keys(at.steps)))
		}
		name := at.key().Label(step)
		a.health.SelfCheck.AddStuck(describeStuck(name, order, run.StuckProcesses(survivors)))
	}
	return a.lease.State().RenewedAt > at.noted+a.timeouts.stuckAfter/10
}

// hasOtherPlacement reports whether another placement of the same attempt is on the node and not reaped.
func (a *Agent) hasOtherPlacement(at *attempt) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for key, other := range a.attempts.byJob[at.record.GetJobId()] {
		sameAttempt := key.Attempt == at.record.GetFence().GetAttempt()
		if sameAttempt && other != at && !other.record.GetReaped() {
			return true
		}
	}
	return false
}

// unkillableProcesses returns the processes that outlived the attempt's steps and still exist.
func (a *Agent) unkillableProcesses(at *attempt) []cgroup.Process {
	a.mu.Lock()
	defer a.mu.Unlock()
	var survivors []cgroup.Process
	for _, s := range at.steps {
		survivors = append(survivors, run.Haunted(s.final)...)
	}
	return survivors
}

// describeStuck returns the unkillable processes of a step, with the devices of its attempt.
func describeStuck(step string, order *nodev1.DesiredAttempt, processes []*supervisorv1.StuckProcess) []conditions.StuckProcess {
	var stuck []conditions.StuckProcess
	for _, p := range processes {
		stuck = append(stuck, conditions.StuckProcess{
			Step: step, PID: p.GetPid(), StartTicks: p.GetStartTicks(), Name: p.GetName(), WaitsIn: p.GetWaitsIn(),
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
	for key, at := range a.attempts.all {
		if !at.record.GetReaped() {
			live = append(live, confine.Attempt{Job: key.Job, Number: key.Attempt})
		}
	}
	return live
}
