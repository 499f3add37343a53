package checkpoints

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// Command is `muster checkpoint`.
func Command(a *cli.App) *cobra.Command {
	return cli.Group("checkpoint", "List, record, verify and remove job checkpoints",
		`The cluster records each job's checkpoints in a ledger, and the next attempt resumes from one of them. Checkpoints in the
job's --checkpoint-dir directories are recorded automatically.

Inside a job, JOB defaults to the current job. Name a checkpoint by its path or its training step.`,
		checkpointList(a), checkpointCommit(a), checkpointVerify(a), checkpointPin(a, true), checkpointPin(a, false), checkpointPrune(a),
		checkpointRestore(a))
}

func checkpointList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "list [JOB]", Short: "List a job's checkpoints and mark the one that the next attempt resumes from",
		RunE: jobselect.OnJob(a, func(ctx context.Context, api *client.Client, job uint32) error {
			return listCheckpoints(ctx, a, api, job)
		}),
	}
}

func listCheckpoints(ctx context.Context, a *cli.App, api *client.Client, job uint32) error {
	answer, err := api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: job})
	if err != nil {
		return err
	}
	if a.JSON {
		return a.PrintJSON(answer)
	}
	if len(answer.Checkpoints) == 0 && answer.Local == nil {
		fmt.Fprintf(a.ErrOut, "muster: job %d has no recorded checkpoints; a file counts if it was saved since submission, and is "+
			"named like ckpt_step100.pt or last.pt or as a --policy file describes; "+
			"it must be below --checkpoint-dir, or where --auto-resume has seen the job save; "+
			"`muster checkpoint verify DIRECTORY/` gives each file's verdict\n", job)
		return nil
	}
	t := cli.Table{Header: []string{"STEP", "STATE", "SIZE", "SAVED", "TOOK", "ATTEMPT", "FORMAT", "PATH"}, Right: map[int]bool{0: true, 2: true, 4: true, 5: true}}
	resumesLocally := answer.Local != nil && answer.LocalSkipMessage == ""
	for _, e := range answer.Checkpoints {
		for _, earlier := range earlierSaves(e) {
			t.Add(checkpointRow(earlier, false)...)
		}
		t.Add(checkpointRow(e, answer.Resume.GetPath() == e.Path && !resumesLocally)...)
	}
	if local := answer.Local; local != nil {
		state := "replicated, resume"
		if !resumesLocally {
			state = "replicated, skipped (" + notation.Printable(answer.LocalSkipMessage) + ")"
		}
		t.Add(strconv.FormatUint(local.Step, 10), state, "", describe.Timestamp(local.SaveTime), "", strconv.Itoa(int(local.Attempt)), "local", "on the job's nodes")
	}
	t.Write(a.Out, a.Colour)
	return nil
}

// stepCell shows no number for a step of 0, which stands for an unknown one.
func stepCell(e *apiv1.Checkpoint) string {
	if e.Step == 0 {
		return "-"
	}
	return strconv.FormatUint(e.Step, 10)
}

// describeStep names a checkpoint in a message.
func describeStep(e *apiv1.Checkpoint) string {
	if e.Step == 0 {
		return "a checkpoint"
	}
	return fmt.Sprintf("step %d", e.Step)
}

func checkpointRow(e *apiv1.Checkpoint, resume bool) []string {
	took := ""
	if e.SaveMs > 0 {
		took = describe.Seconds(e.SaveMs)
	}
	place := e.Path
	if e.AsidePath != "" {
		place += " -> " + e.AsidePath
	}
	return []string{
		stepCell(e), checkpointState(e, resume), size(e.Bytes), describe.Timestamp(checkpoint.Point(e).SaveTime), took,
		strconv.Itoa(int(e.Fence.GetAttempt())), recovery.Format(e.Format), notation.Printable(place),
	}
}

func checkpointState(e *apiv1.Checkpoint, resume bool) string {
	return notation.Printable(jobreport.SaveState(e, resume))
}

// size writes bytes with one decimal place.
func size(bytes uint64) string {
	units := []string{"B", "K", "M", "G", "T", "P", "E"}
	n, i := float64(bytes), 0
	for ; n >= 1024 && i < len(units)-1; i++ {
		n /= 1024
	}
	if i == 0 {
		return fmt.Sprintf("%d B", bytes)
	}
	return fmt.Sprintf("%.1f%s", n, units[i])
}

func checkpointCommit(a *cli.App) *cobra.Command {
	var step uint64
	var final, local, wait bool
	var format string
	c := &cobra.Command{
		Use: "commit [PATH] --step N", Short: "Record a complete checkpoint from inside a job",
		Long: `Record the file or directory PATH as a complete checkpoint of the current job. Call it once, after every rank has saved.
Use it for layouts that Muster does not recognize, and for paths outside --checkpoint-dir.

--final marks the job's last save: a job with a termination notice (see "muster notice") is then stopped at once.
Without PATH, --final applies to the newest checkpoint of this attempt.

With --local, PATH is a directory below $MUSTER_LOCAL_DIR with this node's part of a local checkpoint. Call it once on each node.
The directory is moved away, and another node of the job keeps a copy. If the commit fails, the directory is deleted.`,
		Example: "  muster checkpoint commit /data/run7/step-12000 --step 12000",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			in := recovery.Find(os.Getenv)
			if in.Attempt == 0 {
				return cli.Usagef("checkpoint commit must run inside a job: MUSTER_JOB_ID and MUSTER_ATTEMPT are not set")
			}
			switch {
			case local && (len(args) == 0 || !c.Flags().Changed("step")):
				return cli.Usagef("checkpoint commit --local needs a directory and --step")
			case local && (final || format != ""):
				return cli.Usagef("--final and --format are for checkpoints on shared storage: omit them, or --local")
			case local:
				return commitLocal(c.Context(), a, in, args[0], step, wait)
			case wait:
				return cli.Usagef("--wait needs --local: a commit on shared storage has nothing to wait for")
			case len(args) > 0 && isInLocalDir(args[0]):
				return cli.Usagef("%s is in $MUSTER_LOCAL_DIR, which other nodes cannot read: add --local, or save to shared storage", args[0])
			case len(args) == 0 && !final:
				return cli.Usagef("checkpoint commit needs the path of a checkpoint: %s", c.UseLine())
			}
			a.OutlastOutages()
			return a.WithClient(c.Context(), func(api *client.Client) (err error) {
				var entry *apiv1.Checkpoint
				if len(args) == 0 {
					entry, err = newestOf(c.Context(), api, in)
				} else {
					entry, err = inspect(c.Context(), args[0], format, c.Flags().Changed("step"), step)
				}
				if err != nil {
					return err
				}
				entry.JobId, entry.Fence = in.Job, in.Fence
				ctx := c.Context()
				if final {
					ctx = recovery.OutlastOwnEnd(ctx)
				}
				answer, err := api.Checkpoints().CommitCheckpoint(ctx, &apiv1.CommitCheckpointRequest{RequestId: client.NewRequestID(), Checkpoint: entry, Final: final})
				if err != nil {
					return err
				}
				return a.Report(answer, "Recorded step %d of job %d: %s\n", entry.Step, in.Job, notation.Printable(entry.Path))
			})
		},
	}
	c.Flags().Uint64Var(&step, "step", 0, "training `step` of the checkpoint")
	c.Flags().StringVar(&format, "format", "", "validate the checkpoint against this `layout` first (see --checkpoint-format in muster submit --help)")
	c.Flags().BoolVar(&local, "local", false, "commit this node's part of a local checkpoint")
	c.Flags().BoolVar(&wait, "wait", false, "with --local: wait until all nodes have committed the step and have copies, for at most 2 minutes or --timeout")
	c.Flags().BoolVar(&final, "final", false, "this is the last save: a job with a termination notice is stopped without waiting for the deadline")
	return c
}

// newestOf is the newest checkpoint of the caller's attempt.
func newestOf(ctx context.Context, api *client.Client, in recovery.Inside) (*apiv1.Checkpoint, error) {
	answer, err := api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: in.Job})
	if err != nil {
		return nil, err
	}
	for _, e := range checkpoint.Candidates(answer.Checkpoints, nil) {
		if e.Fence.GetAttempt() == in.Attempt {
			return &apiv1.Checkpoint{Path: e.Path, Step: e.Step, Format: e.Format, Bytes: e.Bytes, ManifestHash: e.ManifestHash, ModifyTime: e.ModifyTime, SaveMs: e.SaveMs}, nil
		}
	}
	return nil, fmt.Errorf("attempt %d of job %d has no complete checkpoint recorded yet: give the path of the saved checkpoint", in.Attempt, in.Job)
}

// inspect looks at the files of a checkpoint. Without a format whatever is there is taken for complete.
func inspect(ctx context.Context, path, format string, numbered bool, step uint64) (*apiv1.Checkpoint, error) {
	layout := apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
	var err error
	if format != "" {
		if layout, err = recovery.ParseFormat(format); err != nil {
			return nil, cli.Usagef("--format: %v", err)
		}
	}
	if path, err = filepath.Abs(path); err != nil {
		return nil, fmt.Errorf("find the working directory: %w", err)
	}
	found, err := store.Inspect(ctx, store.Request{UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Format: layout, SamplesWeights: true}, path)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(found, func(f checkpoint.Found) bool { return f.Path == path })
	switch {
	case i < 0:
		return nil, fmt.Errorf("%s is not a checkpoint, but contains checkpoints: name one of them, for example %s", path, found[0].Path)
	case found[i].Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE:
		return nil, fmt.Errorf("%s is not complete: %s", path, found[i].Reason)
	}
	entry := found[i].Entry()
	entry.WeightsOnly = false // who commits it says that training goes on from it
	if numbered {
		entry.Step = step
	} else if entry.Step == 0 {
		return nil, cli.Usagef("checkpoint commit needs --step: the name of %s contains no step number", path)
	}
	return entry, nil
}

// chosen is a job and its ledger.
type chosen struct {
	job    *apiv1.Job
	ledger []*apiv1.Checkpoint
}

// atLedger calls f with the job of FindJobOrCurrent.
func atLedger(a *cli.App, c *cobra.Command, args []string, f func(context.Context, *client.Client, *chosen) error) error {
	return jobselect.WithJob(a, c, args, func(ctx context.Context, api *client.Client, id uint32) error {
		job, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
		if err != nil {
			return err
		}
		answer, err := api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: id})
		if err != nil {
			return err
		}
		return f(ctx, api, &chosen{job: job.Job, ledger: answer.Checkpoints})
	})
}

// files is how the job's files are looked at: as its user.
func (c *chosen) files(directories ...string) store.Request {
	return store.Request{
		UID: c.job.Owner.GetUid(), GID: c.job.Owner.GetGid(), Directories: directories, Layout: c.job.Spec.GetCheckpoint().GetLayout(),
	}
}

// lastIs returns the words before the last, which names a checkpoint.
func lastIs(c *cobra.Command, args []string) (before []string, name string, err error) {
	if len(args) == 0 || len(args) > 2 {
		return nil, "", cli.Usagef("%s needs the path or the step of a checkpoint: %s", c.CommandPath(), c.UseLine())
	}
	return args[:len(args)-1], args[len(args)-1], nil
}

// find returns the checkpoint that a path or a step names; of several of one step the newest.
func (c *chosen) find(name string) (*apiv1.Checkpoint, error) {
	path, err := filepath.Abs(name)
	if err != nil {
		return nil, fmt.Errorf("find the working directory: %w", err)
	}
	step, notStep := strconv.ParseUint(name, 10, 64)
	for _, e := range slices.Backward(c.ledger) {
		if e.Path == path || e.AsidePath == path || notStep == nil && e.Step == step && !e.Pruned {
			return e, nil
		}
	}
	return nil, fmt.Errorf("job %d has no checkpoint %s: see `muster checkpoint list %d`", c.job.Id, name, c.job.Id)
}

func checkpointPin(a *cli.App, pin bool) *cobra.Command {
	use, short := "pin", "Protect a checkpoint from retention"
	if !pin {
		use, short = "unpin", "Make a pinned checkpoint subject to retention"
	}
	return &cobra.Command{
		Use: use + " [JOB] PATH|STEP", Short: short,
		RunE: func(c *cobra.Command, args []string) error {
			before, name, err := lastIs(c, args)
			if err != nil {
				return err
			}
			return atLedger(a, c, before, func(ctx context.Context, api *client.Client, of *chosen) error {
				return setPin(ctx, a, api, of, name, pin)
			})
		},
	}
}

func setPin(ctx context.Context, a *cli.App, api *client.Client, of *chosen, name string, pin bool) error {
	entry, err := of.find(name)
	if err != nil {
		return err
	}
	answer, err := api.Checkpoints().UpdateCheckpoint(ctx, &apiv1.UpdateCheckpointRequest{
		RequestId: client.NewRequestID(), JobId: of.job.Id, Path: entry.Path, Change: &apiv1.UpdateCheckpointRequest_Pin{Pin: pin},
	})
	if err != nil {
		return err
	}
	return a.Report(answer, "%s %s of job %d: %s\n", map[bool]string{true: "Pinned", false: "Unpinned"}[pin],
		describeStep(entry), of.job.Id, notation.Printable(entry.Path))
}

func checkpointVerify(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "verify [JOB] | verify JOB PATH|STEP | verify PATH", Short: "Verify checkpoint files, as is done before an attempt resumes",
		Long: `Verify checkpoint files from this host. Nothing is changed.

  verify [JOB]           check the job's checkpoints, newest first, until one matches its ledger entry;
                         the next attempt would resume from that one
  verify JOB PATH|STEP   check only the named checkpoint
  verify PATH            list the checkpoints under PATH (which must contain a slash), their layout, and whether
                         they are complete and their weights finite

Exit code 1 means that there is no checkpoint to resume from.`,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) > 2 {
				return cli.Usagef("checkpoint verify takes one job, one checkpoint of a job, or one path: %s", c.UseLine())
			}
			if len(args) == 2 {
				return atLedger(a, c, args[:1], func(ctx context.Context, _ *client.Client, of *chosen) error {
					entry, err := of.find(args[1])
					if err != nil {
						return err
					}
					if entry.Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE {
						return fmt.Errorf("%s was incomplete when it was recorded: %s", entry.Path, checkpointState(entry, false))
					}
					return verifyCandidates(ctx, a, of, []*apiv1.Checkpoint{entry})
				})
			}
			if len(args) == 1 && strings.Contains(args[0], "/") {
				return inspectPath(c.Context(), a, args[0])
			}
			return atLedger(a, c, args, func(ctx context.Context, _ *client.Client, of *chosen) error {
				return verifyCandidates(ctx, a, of, checkpoint.Candidates(of.ledger, of.job.Spec.GetCheckpoint()))
			})
		},
	}
}

// verifyCandidates does what an agent does before an attempt begins.
func verifyCandidates(ctx context.Context, a *cli.App, of *chosen, candidates []*apiv1.Checkpoint) error {
	check, err := store.Verify(ctx, of.files(), candidates)
	if err != nil {
		return err
	}
	if a.JSON {
		torn := []map[string]string{}
		for _, t := range check.Torn {
			torn = append(torn, map[string]string{"path": t.Path, "reason": t.Reason})
		}
		err = a.PrintValue(map[string]any{"jobId": of.job.Id, "path": check.Path, "torn": torn})
	} else {
		for _, t := range check.Torn {
			fmt.Fprintf(a.Out, "Torn:   %s: %s\n", notation.Printable(t.Path), notation.Printable(t.Reason))
		}
		if check.Path != "" {
			fmt.Fprintf(a.Out, "Intact: %s\n", notation.Printable(check.Path))
		}
	}
	if check.Path == "" && err == nil {
		err = &cli.ExitError{Code: cli.ExitFailed, Err: errors.New("the job cannot resume from any of these checkpoints")}
	}
	return err
}

// inspectPath tells which checkpoints are at a path.
func inspectPath(ctx context.Context, a *cli.App, path string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return fmt.Errorf("find the working directory: %w", err)
	}
	found, err := store.Inspect(ctx, store.Request{UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), SamplesWeights: true}, path)
	if err != nil {
		return err
	}
	answer, complete := &apiv1.ListCheckpointsResponse{}, false
	for i := range found {
		answer.Checkpoints = append(answer.Checkpoints, found[i].Entry())
		complete = complete || found[i].Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	}
	if a.JSON {
		err = a.PrintJSON(answer)
	} else {
		t := cli.Table{Header: []string{"STEP", "STATE", "SIZE", "FORMAT", "PATH"}, Right: map[int]bool{0: true, 2: true}}
		for _, e := range answer.Checkpoints {
			t.Add(stepCell(e), checkpointState(e, false), size(e.Bytes), recovery.Format(e.Format), notation.Printable(e.Path))
		}
		t.Write(a.Out, a.Colour)
	}
	if err == nil && !complete {
		err = &cli.ExitError{Code: cli.ExitFailed}
	}
	return err
}
