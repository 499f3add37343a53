package checkpoints

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

func checkpointPrune(a *cli.App) *cobra.Command {
	var keep uint32
	var dry bool
	c := &cobra.Command{
		Use: "prune [JOB] [--keep N] | prune [JOB] PATH|STEP", Short: "Remove old checkpoints by the retention rules, or one named checkpoint",
		Long: `Remove a job's old checkpoints by the retention rules. N is --keep, or else the job's --checkpoint-keep. These are kept:

  - the newest N steps of each series
  - the newest checkpoint that is known to be sound, by its weights or by a later loss
  - the only copy of any data
  - checkpoints that another job wrote
  - checkpoints that a symbolic link or a framework's metadata refers to

--dry-run removes nothing and lists every checkpoint with the reason why it would be removed or kept.

A named checkpoint is removed unless it is pinned, an unfinished job would resume from it, it is nested with such a checkpoint,
or it holds checkpoints of other steps. If another job wrote or uses it, its files are kept and this job stops considering it
for resuming.`,
		Example: "  muster checkpoint prune 17 --dry-run\n  muster checkpoint prune 17 --keep 3\n  muster checkpoint prune 17 12000",
		RunE: func(c *cobra.Command, args []string) error {
			if c.Flags().Changed("keep") && keep == 0 {
				return cli.Usagef("--keep must be at least 1 so that the job can resume; to remove a specific checkpoint, name it")
			}
			if keep > 0 || namesOnlyJob(args) {
				return atLedger(a, c, args, func(ctx context.Context, api *client.Client, of *chosen) error {
					return pruneByRules(ctx, a, api, of, cmp.Or(keep, of.job.Spec.GetCheckpoint().GetKeep()), dry)
				})
			}
			args, name, err := lastIs(c, args)
			if err != nil {
				return err
			}
			return atLedger(a, c, args, func(ctx context.Context, api *client.Client, of *chosen) error {
				return pruneNamed(ctx, a, api, of, name, dry)
			})
		},
	}
	c.Flags().Uint32Var(&keep, "keep", 0, "`number` of steps to keep in each series (default: the job's --checkpoint-keep)")
	c.Flags().BoolVar(&dry, "dry-run", false, "remove nothing; list what would be removed or kept, and why")
	return c
}

// namesOnlyJob reports whether the arguments name no checkpoint. Within a job a single number is a step.
func namesOnlyJob(args []string) bool {
	if len(args) != 1 {
		return len(args) == 0
	}
	return recovery.Find(os.Getenv).Job == 0
}

// checkDeclared refuses to delete in a directory that Muster has only found.
func (c *chosen) checkDeclared() error {
	if !checkpoint.IsFound(c.ledger) {
		return nil
	}
	return fmt.Errorf("nothing is deleted without --checkpoint-dir; remove the files yourself, "+
		"or while the job is active run: muster restart %d %s", c.job.Id, checkpoint.DeclaringOptions(c.ledger))
}

func pruneByRules(ctx context.Context, a *cli.App, api *client.Client, of *chosen, keep uint32, dry bool) error {
	if err := of.checkDeclared(); err != nil {
		return err
	}
	if keep == 0 && !dry {
		return cli.Usagef("job %d has no --checkpoint-keep: give --keep N, or the path or step of a checkpoint", of.job.Id)
	}
	decisions, err := of.plan(ctx, keep)
	if err != nil {
		return fmt.Errorf("nothing was removed, because the files cannot be read from this host: %w", err)
	}
	return carryOutPrune(ctx, a, api, of, decisions, dry)
}

// plan decides as a node does: by the ledger first, and then by the files.
func (c *chosen) plan(ctx context.Context, keep uint32) ([]*apiv1.RetentionDecision, error) {
	live := slices.DeleteFunc(slices.Clone(c.ledger), (*apiv1.Checkpoint).GetPruned)
	policy := checkpoint.Policy{Keep: keep, Job: c.job, Hold: map[string]string{}}
	for i, isShared := range checkpoint.MayBeShared(c.job, live) {
		isUnattributed := live[i].Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNSPECIFIED && !checkpoint.IsCommitted(live[i])
		if isShared && isUnattributed {
			policy.Hold[live[i].Path] = "another job may have written it, and the controllers' version does not record that"
		}
		if checkpoint.IsDeclared(c.job, live[i].Path) {
			policy.Hold[live[i].Path] = "it is, or contains, a --checkpoint-dir of the job"
		}
	}
	decisions := checkpoint.Plan(live, policy)
	if len(checkpoint.Removed(decisions)) == 0 {
		return decisions, nil
	}
	request := c.files(c.directories(live)...)
	request.Keep = keep
	reasons, err := store.Review(ctx, request, live)
	if err != nil {
		return nil, err
	}
	for _, d := range decisions {
		if why := reasons[d.Checkpoint.Path]; why != "" && d.Remove {
			d.Remove, d.Message = false, why
		}
	}
	return decisions, nil
}

// directories returns the declared directories in which the entries lie. For an entry that was committed elsewhere it is the directory of
// its series.
func (c *chosen) directories(entries []*apiv1.Checkpoint) []string {
	var directories []string
	for i, root := range checkpoint.StepRoot(entries) {
		directories = append(directories, cmp.Or(checkpoint.DeclaredAbove(c.job, entries[i].Path), filepath.Dir(root)))
	}
	slices.Sort(directories)
	return slices.Compact(directories)
}

func pruneNamed(ctx context.Context, a *cli.App, api *client.Client, of *chosen, name string, dry bool) error {
	if err := of.checkDeclared(); err != nil {
		return err
	}
	for _, e := range of.allSaves() {
		if path, _ := filepath.Abs(name); jobreport.IsEarlierSave(e) && path == e.AsidePath {
			decision := &apiv1.RetentionDecision{Checkpoint: e, Remove: true, Message: "the earlier save that was set aside"}
			return carryOutPrune(ctx, a, api, of, []*apiv1.RetentionDecision{decision}, dry)
		}
	}
	entry, err := of.find(name)
	if err != nil {
		return err
	}
	if _, err := strconv.ParseUint(name, 10, 64); err == nil {
		for _, other := range of.ledger {
			if other != entry && other.Step == entry.Step && !other.Pruned {
				return fmt.Errorf("job %d has several checkpoints of step %s, such as %s and %s: name one by its path", of.job.Id, name, other.Path, entry.Path)
			}
		}
	}
	if checkpoint.IsDeclared(of.job, entry.Path) {
		return fmt.Errorf("%s is, or contains, a --checkpoint-dir of job %d and is not removed: name a checkpoint inside it", entry.Path, of.job.Id)
	}
	if checkpoint.AwaitsEvaluation(entry) {
		return fmt.Errorf("%s is %s: wait for the evaluation, or cancel its job", entry.Path,
			notation.Printable(jobreport.EvaluationState(entry.Evaluation)))
	}
	if entry.Pinned {
		return fmt.Errorf("%s is pinned: run `muster checkpoint unpin %d %s` first", entry.Path, of.job.Id, name)
	}
	if err := checkpoint.CheckNesting(of.ledger, entry, of.neededEntry()); err != nil {
		return err
	}
	decision := &apiv1.RetentionDecision{Checkpoint: entry, Remove: true, Message: "named on the command line"}
	if entry.OtherJobId != 0 {
		decision.Remove = false
		decision.Message = fmt.Sprintf("job %d may need its files; job %d does not resume from it", entry.OtherJobId, of.job.Id)
	}
	if !decision.Remove && !dry {
		err := updateCheckpoint(ctx, api, &apiv1.UpdateCheckpointRequest{
			JobId: of.job.Id, Path: entry.Path, Change: &apiv1.UpdateCheckpointRequest_Torn{Torn: true}, Reason: "rejected by muster checkpoint prune",
		})
		if err != nil {
			return err
		}
	}
	decisions := []*apiv1.RetentionDecision{decision}
	for _, part := range of.ledger {
		if decision.Remove && part != entry && !part.Pruned && checkpoint.Within(part.Path, entry.Path) {
			decisions = append(decisions, &apiv1.RetentionDecision{Checkpoint: part, Remove: true, Message: "it is part of " + entry.Path})
		}
	}
	return carryOutPrune(ctx, a, api, of, decisions, dry)
}

// neededEntry returns the checkpoint that an unfinished job would resume from, or nil.
func (c *chosen) neededEntry() *apiv1.Checkpoint {
	candidates := checkpoint.Candidates(c.ledger, nil)
	if describe.HasEnded(c.job) || len(candidates) == 0 {
		return nil
	}
	return candidates[0]
}

func updateCheckpoint(ctx context.Context, api *client.Client, request *apiv1.UpdateCheckpointRequest) error {
	request.RequestId = client.NewRequestID()
	_, err := api.Checkpoints().UpdateCheckpoint(ctx, request)
	return err
}

func recordPruned(ctx context.Context, api *client.Client, job uint32, entry *apiv1.Checkpoint) error {
	if jobreport.IsEarlierSave(entry) {
		return forgetAside(ctx, api, entry)
	}
	return updateCheckpoint(ctx, api, &apiv1.UpdateCheckpointRequest{
		JobId: job, Path: entry.Path, Change: &apiv1.UpdateCheckpointRequest_Pruned{Pruned: true}, Reason: "removed by muster checkpoint prune",
	})
}

// carryOutPrune removes checkpoints, first from the choice and then their files, and lists every decision.
func carryOutPrune(ctx context.Context, a *cli.App, api *client.Client, of *chosen, decisions []*apiv1.RetentionDecision, dry bool) error {
	var entries []*apiv1.Checkpoint
	decisionOf := map[*apiv1.Checkpoint]*apiv1.RetentionDecision{}
	for _, d := range decisions {
		entries = append(entries, d.Checkpoint)
		decisionOf[d.Checkpoint] = d
	}
	for _, entry := range checkpoint.InRemovalOrder(entries) {
		d := decisionOf[entry]
		if d.Remove && !dry {
			if err := recordPruned(ctx, api, of.job.Id, entry); err != nil {
				return err
			}
			if err := store.Remove(ctx, of.files(filepath.Dir(entry.Path)), []*apiv1.Checkpoint{entry}); err != nil {
				return fmt.Errorf("%s is excluded from resuming, but its files could not be removed: %w", entry.Path, err)
			}
		}
		if !a.JSON {
			fmt.Fprintf(a.Out, "%s %s, %s: %s (%s)\n", pruneVerb(d.Remove, dry), describeStep(entry),
				size(entry.Bytes), notation.Printable(entry.Path), notation.Printable(d.Message))
		}
	}
	removed := checkpoint.Removed(decisions)
	if a.JSON {
		return a.PrintJSON(&apiv1.RetentionReport{Checkpoints: removed, Decisions: decisions})
	}
	if len(removed) == 0 {
		fmt.Fprintln(a.Out, "Nothing to remove")
	}
	return nil
}

func pruneVerb(remove, dry bool) string {
	switch {
	case remove && dry:
		return "Would remove"
	case remove:
		return "Removed"
	case dry:
		return "Would keep"
	}
	return "Kept"
}
