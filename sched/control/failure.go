package control

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// failedStep is a step of which a task failed on one node, where that ends the step.
type failedStep struct {
	fence   *apiv1.Fence
	failure *nodev1.StepFailure
	busy    bool // its end is being proposed
}

// noteFailed takes in which steps are to be ended on the other nodes too: at once, and not when the last task of the failing node has ended, which
// may ignore TERM. Agents say it until the step is ending, so that whatever fails here is tried again with their next Sync.
func (r *leaderTerm) noteFailed(v *fsm.View, beats []*peerv1.Beat) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range beats {
		for _, a := range b.Actual {
			for _, s := range a.Steps {
				key := workKey{job: a.JobId, attempt: a.Fence.GetAttempt(), step: s.StepId, isStep: true}
				if s.Failure != nil && r.failed[key] == nil && needsEndOrder(v, v.Step(key.job, key.attempt, key.step), b.Node) {
					r.failed[key] = &failedStep{fence: attemptFence(v, b.Node, a), failure: s.Failure}
				}
			}
		}
	}
}

// attemptFence returns the token of the attempt of which a node reports under its present token, and else the reported one.
func attemptFence(v *fsm.View, node uint32, reported *nodev1.ActualAttempt) *apiv1.Fence {
	if a := v.Attempt(reported.JobId, reported.Fence.GetAttempt()); a != nil && proto.Equal(attempts.FenceOn(a, node), reported.Fence) {
		return a.Fence
	}
	return reported.Fence
}

// needsEndOrder reports whether a step, which may be nil, would go on too long after a task's failure on a node. That node
// ends its own tasks without an order, but only an order gives them the short grace period of --auto-resume.
func needsEndOrder(v *fsm.View, step *apiv1.Step, node uint32) bool {
	if step.GetState() != apiv1.StepState_STEP_STATE_RUNNING || step.Ending {
		return false
	}
	runsElsewhere := slices.ContainsFunc(step.Unreported, func(n uint32) bool { return n != node })
	return runsElsewhere || policy.Acts(v.Job(step.JobId).GetSpec(), policy.Crash)
}

// endFailed proposes the ends of those steps, side by side.
func (r *leaderTerm) endFailed(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, f := range r.failed {
		if f.busy {
			continue
		}
		f.busy = true
		r.group.Go(func() error {
			r.endStep(ctx, key, f)
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(r.failed, key)
			return nil
		})
	}
}

func (r *leaderTerm) endStep(ctx context.Context, key workKey, f *failedStep) {
	state := apiv1.StepState_STEP_STATE_FAILED
	if f.failure.OutOfMemory {
		state = apiv1.StepState_STEP_STATE_OUT_OF_MEMORY
	}
	result, err := r.decide(ctx, &logv1.Command{Op: &logv1.Command_EndStep{EndStep: &logv1.EndStep{
		JobId: key.job, StepId: key.step, Fence: f.fence, State: state, Sentence: f.failure.Sentence}}})
	switch {
	case ctx.Err() != nil:
	case err != nil:
		r.log.Warn("could not commit the end of a step with a failed task", "job", key.job, "step", key.step, "error", err)
	case result.GetRefusal() != nil: // it ended meanwhile
		r.log.Debug("the end of a step with a failed task was refused", "job", key.job, "step", key.step, "sentence", result.Refusal.Sentence)
	}
}
