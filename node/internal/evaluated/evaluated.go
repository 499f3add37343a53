package evaluated

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/rights"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// patience is how long the end of a script waits for a file system that does not answer, as long as for the last scan of a training.
const patience = 20 * time.Second

// anyFiles is the format that takes whatever lies at a path for a checkpoint.
const anyFiles = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED

// Checker compares evaluated checkpoints with their files.
type Checker struct {
	// UserOf looks up a job's user. It may block.
	UserOf func(*apiv1.JobOwner) (rights.User, error)
	// Report puts a report into the journal.
	Report func(context.Context, *logv1.TaskReport) (id uint64, ok bool)
	Log    *slog.Logger
}

// Hook returns the Checker's row in the agent's list.
func (c Checker) Hook() hook.Hook { return hook.Hook{BeforeStepReport: c.check} }

func (c Checker) check(ctx context.Context, step hook.Step) {
	order := step.Attempt.Order
	if order.GetEvaluated() == nil || !step.IsScript() || step.HasFailed {
		return
	}
	var isReplaced bool
	user, err := c.UserOf(order.GetJob().GetOwner())
	if err == nil {
		isReplaced, err = inspect(ctx, user, order.Evaluated)
	}
	if err != nil {
		c.Log.Info("an evaluated checkpoint is gone, or cannot be read", "job", step.Attempt.Job, "err", err)
	}
	if isReplaced {
		c.Report(ctx, &logv1.TaskReport{
			JobId: step.Attempt.Job, Fence: order.GetFence(), Event: &logv1.TaskReport_EvaluatedReplaced{EvaluatedReplaced: true},
		})
	}
}

// inspect reports whether another save, or a part of one, lies at the path of a checkpoint.
func inspect(ctx context.Context, user rights.User, told *apiv1.Checkpoint) (isReplaced bool, err error) {
	ctx, cancel := store.WithPatience(ctx, patience)
	defer cancel()
	request := store.Request{UID: user.UID, GID: user.GID, Groups: user.Groups}
	formats := []apiv1.CheckpointFormat{told.Format, anyFiles} // A save that has just begun has no format yet.
	if told.Format == anyFiles || told.Format == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED {
		formats = formats[1:]
	}
	for _, request.Format = range formats {
		var found []checkpoint.Found
		found, err = store.Inspect(ctx, request, told.Path)
		if at := slices.IndexFunc(found, func(f checkpoint.Found) bool { return f.Path == told.Path && !f.Unread }); at >= 0 {
			return isOtherSave(told, found[at].Entry()), nil
		}
	}
	return false, err
}

// isOtherSave tells a new save from one that has only gained or lost files.
func isOtherSave(told, found *apiv1.Checkpoint) bool {
	if found.ManifestHash == told.ManifestHash {
		return false
	}
	hasOtherStep := found.Format != anyFiles && !checkpoint.IsCommitted(told) && found.Step != told.Step
	isNewer := found.ModifyTime.AsTime().After(told.ModifyTime.AsTime())
	isBeingRewritten := isNewer && found.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
	return !checkpoint.SameSave(told, found) || isNewer && hasOtherStep || isBeingRewritten
}
