package node

import (
	"context"
	"slices"
	"sync"

	"github.com/muster-hpc/muster/node/internal/evaluated"
	"github.com/muster-hpc/muster/node/internal/hook"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// listHooks returns the features that follow attempts, in the order in which they get each event.
func (a *Agent) listHooks() hook.List {
	return hook.List{
		newNoticeHook(a),
		// What a script has trained is reported ahead of the last scan for what it has saved.
		a.watcher.Hook(),
		a.checkpoints.Hook(),
		evaluated.Checker{UserOf: a.userOf, Report: a.append, Log: a.log}.Hook(),
		a.containers.Hook(),
	}
}

// attend passes on the orders of the attempts that are to prepare or to run. a.mu is held.
func (a *Agent) attend(ctx context.Context) {
	a.checkpoints.FollowLocal(ctx, a.control.desired, a.control.settings, prepareTimeout(a.control.settings))
	for _, order := range a.control.desired {
		at := a.attempts[keyOf(order.GetJob().GetId(), order.GetFence())]
		if !at.isLive() || order.GetWant() == nodev1.WorkState_WORK_STATE_ENDED {
			continue
		}
		a.vet(ctx, at, order)
		event := at.describe(order, a.control.settings)
		for _, want := range order.GetSteps() {
			if s := at.steps[want.GetStep().GetId()]; s != nil && !s.phase.over() {
				event.Steps = append(event.Steps, s.record)
				s.followPolicy(order.GetJob().GetSpec())
			}
		}
		a.hooks.Ordered(ctx, event)
	}
}

// isLive reports whether an attempt is known and its end has not begun. Agent.mu is held.
func (at *attempt) isLive() bool {
	return at != nil && !at.ended && !at.reaping && !at.record.GetReaped()
}

// describe returns an attempt as the hooks see it. Agent.mu is held.
func (at *attempt) describe(order *nodev1.DesiredAttempt, settings *apiv1.Settings) hook.Attempt {
	if order == nil { // A later placement took the attempt's place, so its end has no order.
		for _, s := range at.steps {
			order = s.record.GetOrder()
			break
		}
	}
	return hook.Attempt{
		Name: attemptFile(at.record), Job: at.record.GetJobId(), Fence: at.record.GetFence(),
		Order: order, Settings: settings,
		IsStarted: at.record.GetStartBootNs() != 0, HasStorage: at.hasStorage(), Progress: at.record.GetProgress(),
	}
}

// describeEnd returns a step that has ended in a state, as the hooks see it. a.mu is held.
func (a *Agent) describeEnd(s *step, state *supervisorv1.StepState) hook.Step {
	order, at := s.record.GetOrder(), a.attempts[s.key]
	if at == nil { // The attempt has been removed already.
		at = &attempt{record: &nodev1.AttemptRecord{JobId: s.key.job, Fence: order.GetFence()}, ended: true}
	}
	hasFailed := func(t *supervisorv1.TaskState) bool {
		return t.GetExit().GetCode() != 0 || t.GetExit().GetSignal() != 0
	}
	isJudged := func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		hasPolicy := policy.Applies(order.GetJob().GetSpec())
		return hasPolicy && order.GetFeatureLevel() >= hook.TrainingStepsLevel && !at.ended && !at.reaping
	}
	var written uint64
	for _, task := range state.GetTasks() {
		written += task.GetUsage().GetWrittenBytes()
	}
	return hook.Step{
		Attempt: at.describe(order, a.control.settings), ID: s.id, Record: s.record, WrittenBytes: written,
		HasFailed: slices.ContainsFunc(state.GetTasks(), hasFailed), IsJudged: sync.OnceValue(isJudged),
	}
}
