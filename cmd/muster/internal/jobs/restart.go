package jobs

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/directive"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// restart has the flags of `muster restart`.
type restart struct {
	app           *cli.App
	request       apiv1.RestartRequest
	options       option.Set
	script, grace string
	set, unset    []string
	fromStep      uint64
	now, isForced bool
}

// RestartCommand is `muster restart`.
func RestartCommand(a *cli.App) *cobra.Command {
	r := &restart{app: a}
	c := &cobra.Command{
		Use: "restart [flags] [JOB] [-- ARGUMENT…]", Short: "Restart a job on its nodes, with a new script or from an earlier checkpoint",
		Long: `Give a batch job notice, let it save, and restart it on the nodes that it has. It keeps its id, its history and its remaining
time. A held job is released. What you do not change stays as it is. Words after -- replace the script's arguments.
Inside a job, JOB defaults to the current job. A job that would not start again is left running, unless you give --force.

--from-step resumes from an earlier checkpoint, at once unless you give --grace. Later checkpoints are abandoned, and none is deleted.
Of a new script's #SBATCH lines, the recovery options that differ from the old script's take effect.`,
		Example: `  muster restart 4711 --script train-v2.sh --reason "fix the data loader"
  muster restart 4711 --from-step 12000 --env SEED=2 -- --lr 1e-4`,
		RunE: func(c *cobra.Command, args []string) error {
			if dash := c.ArgsLenAtDash(); dash >= 0 {
				args, r.request.Arguments = args[:dash], &apiv1.ScriptArguments{Args: args[dash:]}
			}
			if len(args) > 1 {
				return cli.Usagef("restart takes one job; name a script with --script, and put its arguments after --")
			}
			if err := r.readFlags(c.Flags().Changed); err != nil {
				return err
			}
			return jobselect.WithJob(a, c, args, r.send)
		},
	}
	f := c.Flags()
	f.StringVar(&r.script, "script", "", "run this `file` from now on; - reads standard input")
	f.StringArrayVar(&r.set, "env", nil, "set a variable: `NAME=VALUE`, or NAME for its present value")
	f.StringArrayVar(&r.unset, "unset", nil, "remove the variable with this `name`")
	f.Uint64Var(&r.fromStep, "from-step", 0, "roll back to the checkpoint of this `step`")
	f.StringVar(&r.grace, "grace", "", "`time` that the job gets to save (default: the cluster's preempt_grace_s)")
	f.BoolVar(&r.now, "now", false, "give the job no time to save")
	f.BoolVar(&r.isForced, "force", false, "stop the job even if it would not start again")
	f.StringVar(&r.request.Reason, "reason", "", "`text` for the job's history")
	f.StringVar(&r.request.IdempotencyKey, "idempotency-key", "", "restart at most once: a later request with this `key` changes nothing")
	for _, flag := range submit.MusterSubmit.Flags(&r.options) {
		if isChangeable(flag.SlurmName) {
			addFlag(f, flag)
		}
	}
	return c
}

func isChangeable(name string) bool {
	return slices.ContainsFunc(recovery.Options, func(o recovery.Option) bool { return o.Name == name && !o.IsFixed })
}

func (r *restart) readFlags(isGiven func(flag string) bool) (err error) {
	if isGiven("script") && r.script == "" || isGiven("idempotency-key") && r.request.IdempotencyKey == "" {
		return cli.Usagef("--script and --idempotency-key cannot be empty; give a value, or leave out the option")
	}
	if isGiven("from-step") {
		r.request.FromStep = &r.fromStep
	}
	switch {
	case r.now && isGiven("grace"):
		return cli.Usagef("--now gives no time to save, and --grace gives some: omit one of them")
	case r.now || r.grace == "0":
		r.request.GraceS = new(uint32(0))
	case isGiven("grace"):
		seconds, err := recovery.Seconds(r.grace)
		if err != nil {
			return cli.Usagef("--grace=%s: %v", r.grace, err)
		}
		r.request.GraceS = &seconds
	}
	for _, name := range r.unset {
		if strings.Contains(name, "=") {
			return cli.Usagef("--unset takes a name without a value, not %q", name)
		}
	}
	r.request.EnvironmentChanges = r.unset
	for _, pair := range r.set {
		if !strings.Contains(pair, "=") {
			value, isSet := os.LookupEnv(pair)
			if !isSet {
				return cli.Usagef("--env %s: that variable is not set here; write NAME=VALUE", pair)
			}
			pair += "=" + value
		}
		r.request.EnvironmentChanges = append(r.request.EnvironmentChanges, pair)
	}
	if r.script != "" {
		r.request.Script, _, err = readScript(r.app, "", []string{r.script})
	}
	return err
}

func (r *restart) send(ctx context.Context, api *client.Client, id uint32) error {
	before, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
	if err != nil {
		return err
	}
	spec := specAfterRestart(before)
	if err := r.changeOptions(ctx, api, id, spec); err != nil {
		return err
	}
	isRunning := before.Job.Status.State == apiv1.JobState_JOB_STATE_RUNNING && !before.Job.Status.Completing
	if isRunning && spec.Kind == apiv1.JobKind_JOB_KIND_BATCH && !r.isRepeated(before) {
		if err := jobselect.CheckRestart(ctx, r.app, api.Plan(), id, r.isForced); err != nil {
			return err
		}
	}
	var saves *apiv1.ListCheckpointsResponse
	if r.request.FromStep != nil { // The rollback removes the marks of its save. Without them it goes on all the same.
		saves, _ = api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: id})
	}
	attempt := recovery.Find(os.Getenv).AttemptOf(id)
	if attempt != 0 {
		ctx = recovery.OutlastOwnEnd(ctx)
	}
	answer, err := api.Jobs().UpdateJob(ctx, &apiv1.UpdateJobRequest{
		RequestId: client.NewRequestID(), JobIds: []uint32{id}, Attempt: attempt, Change: &apiv1.UpdateJobRequest_Restart{Restart: &r.request},
	})
	if err != nil {
		return err
	}
	return r.app.ReportChange(answer, answer.Refusals, func() {
		if len(answer.Refusals) == 0 {
			r.describeResult(ctx, api, before, spec, saves.GetCheckpoints())
		}
	})
}

// isRepeated reports whether the job has had a request with this idempotency key, so that this one changes nothing.
func (r *restart) isRepeated(job *apiv1.GetJobResponse) bool {
	return slices.ContainsFunc(job.Attempts, func(at *apiv1.Attempt) bool {
		return slices.Contains(at.Restart.GetIdempotencyKeys(), r.request.IdempotencyKey)
	})
}

// specAfterRestart returns a job's specification with the changes that earlier requests have made for its next attempt.
func specAfterRestart(job *apiv1.GetJobResponse) *apiv1.JobSpec {
	spec := proto.CloneOf(job.Job.Spec)
	for _, at := range job.Attempts {
		pending := at.Restart.GetPending()
		spec.ScriptBlob = cmp.Or(pending.GetScriptBlob(), spec.ScriptBlob)
		spec.Recovery, spec.Checkpoint = cmp.Or(pending.GetRecovery(), spec.Recovery), cmp.Or(pending.GetCheckpoint(), spec.Checkpoint)
	}
	return spec
}

// changeOptions applies the recovery options of the flags and of the new script to spec, and puts the result into the request.
func (r *restart) changeOptions(ctx context.Context, api *client.Client, id uint32, spec *apiv1.JobSpec) (err error) {
	options := &r.options
	if directive.Present(r.request.Script) {
		old, err := api.Cluster().GetBlob(ctx, &apiv1.GetBlobRequest{JobId: id, Sha256: spec.ScriptBlob})
		if err != nil {
			return err
		}
		cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		if err != nil {
			return err
		}
		table := submit.DirectiveTable(cluster.GetConfiguration().GetSettings().GetJobOptions())
		changed, ignored, err := changedDirectives(table, r.script, old.Data, r.request.Script)
		if err != nil {
			return err
		}
		if len(ignored) > 0 {
			fmt.Fprintf(r.app.ErrOut, "muster: note: a restart ignores the change of %s in the #SBATCH lines; for those, submit a job with --from-job=%d\n",
				strings.Join(ignored, ", "), id)
		}
		options = options.Over(changed)
	}
	if len(options.Names()) == 0 {
		return nil
	}
	var file *recovery.PolicyFile
	if options.Has("policy") {
		if file, err = recovery.LoadPolicy("", options.Text("policy")); err != nil {
			return cli.Usagef("%v", err)
		}
	}
	signal := spec.WarnSignal
	if err := recovery.Change(spec, file, options.All); err != nil {
		return cli.Usagef("%v", err)
	}
	if !proto.Equal(signal, spec.WarnSignal) {
		fmt.Fprintf(r.app.ErrOut, "muster: note: a restart ignores the policy's signal; for that, submit a job with --from-job=%d\n", id)
	}
	r.request.Recovery, r.request.Checkpoint, r.request.AutomaticRecovery = spec.Recovery, spec.Checkpoint, spec.AutomaticRecovery
	return nil
}

// changedDirectives returns the options that a new script sets anew and a restart can change, and the names of the other differences.
// An option that both scripts have stays as it is, because sbatch's command line may have overridden it.
func changedDirectives(table *option.Table, name string, oldScript, newScript []byte) (changed *option.Set, ignored []string, err error) {
	changed, more, err := parseComponents(table, name, newScript)
	if err != nil {
		return nil, nil, fmt.Errorf("the #SBATCH lines of %s: %w", name, err)
	}
	old, oldMore, err := parseComponents(table, name, oldScript)
	if err != nil { // It was submitted without reading them.
		old = &option.Set{}
	}
	for _, option := range changed.Over(old).Names() {
		isSame := changed.Has(option) == old.Has(option) && slices.Equal(changed.All(option), old.All(option))
		canChange := changed.Has(option) && isChangeable(option)
		if !isSame && !canChange {
			ignored = append(ignored, "--"+option)
		}
		if isSame || !canChange {
			changed.Drop(option)
		}
	}
	if !slices.EqualFunc(more, oldMore, hasSameFixedOptions) {
		ignored = append(ignored, "the components after the first")
	}
	return changed, ignored, nil
}

// parseComponents returns the options of a script's first component and of the whole job, and those of further components.
func parseComponents(table *option.Table, name string, script []byte) (first *option.Set, more []*option.Set, err error) {
	asked, err := directive.Parse(name, script, false)
	if err != nil {
		return nil, nil, err
	}
	var sets []*option.Set
	for _, words := range append([][]string{asked.Words}, asked.More...) {
		set, _, err := table.Parse(words)
		if err != nil {
			return nil, nil, err
		}
		sets = append(sets, set)
	}
	return submit.Sbatch.GatherJobOptions(sets[0], sets[1:]), sets[1:], nil
}

func hasSameFixedOptions(a, b *option.Set) bool {
	return !slices.ContainsFunc(a.Over(b).Names(), func(name string) bool {
		return !isChangeable(name) && !slices.Equal(a.All(name), b.All(name))
	})
}

func (r *restart) describeResult(ctx context.Context, api *client.Client, before *apiv1.GetJobResponse, spec *apiv1.JobSpec,
	ledger []*apiv1.Checkpoint) {
	id, name, out := before.Job.Id, jobreport.Name(before.Job), r.app.Out
	if r.isRepeated(before) {
		fmt.Fprintf(out, "Job %s has had this request already\n", name)
		return
	}
	text := fmt.Sprintf("Job %s restarts", name)
	if r.request.FromStep != nil {
		text += fmt.Sprintf(" from step %d", r.fromStep)
	}
	after, _ := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id}) // The request stands without it.
	for _, at := range after.GetAttempts() {
		if at.Restart.GetPending() == nil || at.EndTime != nil || at.Notice == nil {
			continue
		}
		if left := describe.NoticeTimeLeft(at.Notice, time.Now()); left > time.Second {
			text += jobreport.RestartWait(before.Protection, left.Round(time.Second).String())
		}
	}
	fmt.Fprintln(out, text)
	if r.request.FromStep != nil {
		r.describeRollback(before, spec, ledger)
	}
}

func (r *restart) describeRollback(before *apiv1.GetJobResponse, spec *apiv1.JobSpec, ledger []*apiv1.Checkpoint) {
	for _, choice := range jobreport.Rollbacks(before, ledger, time.Now()) {
		if doubt := choice.Doubt(); choice.Save.Step == r.fromStep && doubt != "" {
			fmt.Fprintf(r.app.ErrOut, "muster: warning: step %d may be a bad choice: %s\n", r.fromStep, notation.Printable(doubt))
		}
	}
	if caveat := jobreport.RollbackCaveat(spec); caveat != "" {
		fmt.Fprintln(r.app.ErrOut, "muster: note: "+caveat)
	}
}
