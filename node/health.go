package node

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/gpuwatch"
	"github.com/muster-hpc/muster/node/internal/storage"
)

// maxConditions is the protocol's bound on the conditions in a Sync.
const maxConditions = 64

// openHealth creates the parts that find the node's conditions. It starts nothing.
func (a *Agent) openHealth(bootID string) {
	spec := a.cfg.Spec
	a.storage = storage.New(func(outages []*apiv1.Condition) { a.conditions.Replace(storage.Owner, outages) })
	a.retest = conditions.NewRetest()
	a.selfCheck = conditions.NewSelfCheck(conditions.SelfCheckConfig{
		Dir: a.cfg.Dir, LacksCgroups: a.cfg.Groups == nil && !spec.GetDeclared(), Set: a.conditions, Log: a.log,
	})
	a.gpus = gpuwatch.New(gpuwatch.Config{
		Dir: a.cfg.Dir, Spec: spec, Monitor: a.cfg.Accelerators, LiveCookies: a.liveCookies, Conditions: a.conditions, Log: a.log,
	})
	a.health = health.New(health.Config{
		Dir: filepath.Join(a.cfg.Dir, "health"), Node: spec.GetName(), BootID: bootID, Commands: a.cfg.Commands, Log: a.log,
		Changed: a.news.Notify,
		GPU:     func(uuid string) (uint32, bool) { return findGPU(spec, uuid) },
		Visible: func(gpus []int) string {
			return environ.Visible(spec.GetGpus(), a.conditions.HasFailure(gpuwatch.Owner), gpus)
		},
	})
}

// findGPU returns the index of the GPU with a UUID.
func findGPU(spec *apiv1.NodeSpec, uuid string) (uint32, bool) {
	for _, g := range spec.GetGpus() {
		if uuid != "" && g.GetUuid() == uuid {
			return g.GetIndex(), true
		}
	}
	return 0, false
}

// addHealth puts the node's conditions into a Sync.
func (a *Agent) addHealth(req *nodev1.SyncRequest) {
	req.Tested = a.retest.Done() // before the conditions, which then include what the checks found
	required := []string{conditions.OwnerAgent}
	if a.cfg.Accelerators != nil {
		required = append(required, gpuwatch.Owner)
	}
	list, complete := a.conditions.List(required...)
	list = append(list, a.health.Conditions()...)
	req.Conditions, req.ConditionsKnown = list[:min(len(list), maxConditions)], complete
}

// checkAfterFailure runs the site's checks and the agent's own. It returns false if ctx interrupted them.
func (a *Agent) checkAfterFailure(ctx context.Context) bool {
	a.log.Info("a failure was charged to the node; running its checks before it gets new work")
	if !a.health.AfterFailure(ctx) {
		return false
	}
	a.selfCheck.Check()
	return true
}

// busyNow tells the checks for idle nodes whether there is work. a.mu is held.
func (a *Agent) busyNow() {
	busy := false
	for _, at := range a.attempts {
		busy = busy || !at.record.GetReaped() && !a.ofEarlierBoot(at) && !a.settledAttempt(at)
	}
	a.health.Busy(busy)
}

// beforeJob runs what a site wants before the first step of an attempt.
func (a *Agent) beforeJob(ctx context.Context, order *nodev1.DesiredAttempt) error {
	err := a.health.BeforeJob(ctx, order)
	if errors.Is(err, health.ErrRefused) {
		return &prepareError{sentence: err.Error()}
	}
	return err
}

// vet begins beforeJob on a node where no step begins with the job: a node that fails it is to be replaced before the script runs. The leader bounds the
// time. a.mu is held.
func (a *Agent) vet(ctx context.Context, at *attempt, order *nodev1.DesiredAttempt) {
	if at.stopVetting != nil || order.GetWant() != nodev1.WorkState_WORK_STATE_PREPARED || len(order.GetSteps()) > 0 {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	at.stopVetting = func() { cancel(); <-done }
	a.wg.Go(func() {
		defer close(done)
		defer cancel()
		err := a.health.BeforeJob(ctx, order)
		if err == nil {
			err = a.checkAttemptStorage(ctx, order)
		}
		if err == nil {
			a.mu.Lock()
			defer a.mu.Unlock()
			at.vetted = true
			a.announce()
		} else if ctx.Err() == nil {
			a.unprepared(ctx, order, err)
		}
	})
}

// afterJob runs what a site wants after the last step of an attempt; false if the agent ends. An attempt of which a later placement is
// here goes on.
func (a *Agent) afterJob(ctx context.Context, at *attempt, order *nodev1.DesiredAttempt) bool {
	fence := at.record.GetFence()
	a.mu.Lock()
	if order == nil {
		order = at.admitted
	}
	goesOn := slices.ContainsFunc(a.control.desired, func(o *nodev1.DesiredAttempt) bool {
		f := o.GetFence()
		return o.GetJob().GetId() == at.record.GetJobId() && f.GetIncarnation() == fence.GetIncarnation() && f.GetAttempt() == fence.GetAttempt() &&
			f.GetPlacement() > fence.GetPlacement() && o.GetWant() != nodev1.WorkState_WORK_STATE_ENDED
	})
	failed := false
	for _, s := range at.steps {
		if s.final == nil {
			continue
		}
		for _, e := range s.exits() {
			failed = failed || (e.GetCode() != 0 || e.GetSignal() != 0 || e.GetLaunchError() != "") && !e.GetEndedBySupervisor()
		}
	}
	a.mu.Unlock()
	if goesOn || order.GetJob() == nil {
		return true
	}
	over := a.health.AfterJob(ctx, order, failed)
	a.gpus.JobEnded()
	return over
}
