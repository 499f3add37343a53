package checkpoints

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

func checkpointRestore(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "restore JOB [PATH|STEP]", Short: "Put checkpoints that were set aside back in their place",
		Long: `Move a job's checkpoints that were set aside back to their paths, and make pointers such as "latest" name them again.
Without PATH or STEP, all are restored. Nothing is overwritten.

A restored checkpoint stays in place until the next rollback, so a program that picks its own checkpoint may load it.
To resume from an abandoned step, "muster restart --from-step" is enough.`,
		Example: "  muster checkpoint restore 17 12000",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			return atLedger(a, c, args[:1], func(ctx context.Context, api *client.Client, of *chosen) error {
				return restoreNamed(ctx, a, api, of, args[1:])
			})
		},
	}
}

// earlierSaves returns the earlier saves at an entry's path as entries, which have no verdict.
func earlierSaves(e *apiv1.Checkpoint) (saves []*apiv1.Checkpoint) {
	all := e.EarlierSaves
	isOriginalLost := e.Pruned || e.Torn || !proto.Equal(e.KeptCopy.GetModifyTime(), e.ModifyTime)
	if e.KeptCopy.GetAsidePath() != "" && isOriginalLost {
		all = append(slices.Clone(all), e.KeptCopy)
	}
	for _, s := range all {
		saves = append(saves, &apiv1.Checkpoint{
			JobId: e.JobId, Path: e.Path, Format: e.Format, AsidePath: s.AsidePath, Step: s.Step, Bytes: s.Bytes, ModifyTime: s.ModifyTime,
			Fence: &apiv1.Fence{Attempt: s.Attempt}, Reason: s.Message,
		})
	}
	return saves
}

// allSaves returns the ledger with each entry's earlier saves before it.
func (c *chosen) allSaves() (saves []*apiv1.Checkpoint) {
	for _, e := range c.ledger {
		saves = append(append(saves, earlierSaves(e)...), e)
	}
	return saves
}

func isNamed(e *apiv1.Checkpoint, name string) bool {
	path, err := filepath.Abs(name)
	return name == strconv.FormatUint(e.Step, 10) || err == nil && (path == e.Path || path == e.AsidePath)
}

func restoreNamed(ctx context.Context, a *cli.App, api *client.Client, of *chosen, names []string) error {
	answer := &apiv1.ListCheckpointsResponse{}
	var failed []error
	for _, e := range slices.Backward(of.allSaves()) {
		if e.AsidePath == "" || len(names) > 0 && !isNamed(e, names[0]) {
			continue
		}
		if err := of.restore(ctx, api, e); err != nil {
			failed = append(failed, err)
			continue
		}
		answer.Checkpoints = append(answer.Checkpoints, e)
		if !a.JSON {
			fmt.Fprintf(a.Out, "Restored %s of job %d: %s\n", describeStep(e), of.job.Id, notation.Printable(e.Path))
		}
	}
	if len(failed)+len(answer.Checkpoints) == 0 {
		return fmt.Errorf("job %d has no such checkpoint set aside: see `muster checkpoint list %d`", of.job.Id, of.job.Id)
	}
	if a.JSON {
		failed = append(failed, a.PrintJSON(answer))
	}
	return errors.Join(failed...)
}

// restore moves the files first, so that the ledger never loses files that are still hidden. It can be repeated after an interruption.
func (c *chosen) restore(ctx context.Context, api *client.Client, e *apiv1.Checkpoint) error {
	wanted := []*apiv1.Checkpoint{proto.CloneOf(e)}
	wanted[0].Restored = true
	for _, other := range c.ledger {
		if other.Path != e.Path {
			wanted = append(wanted, proto.CloneOf(other))
		}
	}
	for _, w := range wanted {
		// Pointers follow only a usable entry. Those of a running program are its own business.
		if w.Restored && (describe.HasEnded(c.job) || c.job.Status.GetState() == apiv1.JobState_JOB_STATE_PENDING) {
			w.Skipped, w.Abandoned = false, false
		}
	}
	if _, err := store.BringBack(ctx, c.files(c.directories(wanted[:1])...), wanted); err != nil {
		return err
	}
	if err := forgetAside(ctx, api, e); err != nil {
		return err
	}
	e.AsidePath, e.AsideMessage, e.Restored = "", "", true
	return nil
}

// forgetAside records that a save is no longer set aside.
func forgetAside(ctx context.Context, api *client.Client, e *apiv1.Checkpoint) error {
	request := &apiv1.UpdateCheckpointRequest{JobId: e.JobId, Path: e.Path, Change: &apiv1.UpdateCheckpointRequest_Restored{Restored: true}}
	if jobreport.IsEarlierSave(e) {
		request.Path = e.AsidePath
	}
	return updateCheckpoint(ctx, api, request)
}
