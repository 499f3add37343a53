package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/cmd/muster/internal/nodes"
	"github.com/muster-hpc/muster/cmd/muster/internal/roles"
	"github.com/muster-hpc/muster/proto/containerspec"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/proto/suspension"
	"github.com/muster-hpc/muster/proto/tracecontext"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// ShowCommand is `muster show`.
func ShowCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{Use: "show job|step|script|node|partition NAME", Short: "Show details of a job, step, node or partition", Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			return cli.Usagef("show needs the kind of object: %s", c.UseLine())
		}}
	c.AddCommand(
		&cobra.Command{Use: "job JOB", Short: "Show a job with its attempts and steps", Args: cli.ExactlyOne("a job id"),
			RunE: func(c *cobra.Command, args []string) error { return showJob(c.Context(), a, args[0]) }},
		&cobra.Command{Use: "step JOB.STEP", Short: "Show a step (JOB.batch: the batch script)", Args: cli.ExactlyOne("a step id such as 17.0"),
			RunE: func(c *cobra.Command, args []string) error { return showStep(c.Context(), a, args[0]) }},
		showScriptCommand(a),
		&cobra.Command{Use: "node NODE", Short: "Show a node", Args: cli.ExactlyOne("a node name"),
			RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
				return nodes.PrintNode(ctx, a, api, args[0])
			})},
		&cobra.Command{Use: "partition NAME", Short: "Show a partition", Args: cli.ExactlyOne("a partition name"),
			RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
				return nodes.PrintPartition(ctx, a, api, args[0])
			})},
	)
	return c
}

func showScriptCommand(a *cli.App) *cobra.Command {
	var number uint32
	c := &cobra.Command{
		Use: "script [JOB]", Short: "Print a job's script, or the one that an attempt ran",
		RunE: jobselect.OnJob(a, func(ctx context.Context, api *client.Client, id uint32) error {
			answer, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
			if err != nil {
				return err
			}
			hash := answer.Job.Spec.GetScriptBlob()
			switch i := slices.IndexFunc(answer.Attempts, func(at *apiv1.Attempt) bool { return at.Number == number }); {
			case hash == "":
				return fmt.Errorf("job %d is not a batch job, and has no script", id)
			case i >= 0:
				hash = cmp.Or(answer.Attempts[i].ScriptBlob, hash)
			case number != 0:
				return fmt.Errorf("job %d has no record of attempt %d: its latest attempt is %d", id, number, answer.Job.Status.Attempt)
			}
			script, err := api.Cluster().GetBlob(ctx, &apiv1.GetBlobRequest{JobId: id, Sha256: hash})
			if err != nil {
				return err
			}
			return a.Report(script, "%s", script.Data)
		}),
	}
	c.Flags().Uint32Var(&number, "attempt", 0, "`number` of the attempt, from 1")
	return c
}

func showJob(ctx context.Context, a *cli.App, text string) error {
	id, err := jobselect.FindJob(ctx, a, text)
	if err != nil {
		return err
	}
	return a.WithClient(ctx, func(api *client.Client) error { return printJob(ctx, a, api, text, id) })
}

func printJob(ctx context.Context, a *cli.App, c *client.Client, text string, id uint32) error {
	answer, err := c.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
	if err != nil {
		return err
	}
	jobselect.WarnOfArray(a, text, answer.Job)
	if a.JSON {
		return a.PrintJSON(answer)
	}
	now := time.Now()
	f := jobFields(answer.Job, now)
	if n := len(answer.Attempts); n > 0 {
		if err := attemptFields(ctx, c, f, answer.Job.Spec, answer.Attempts[n-1], now); err != nil {
			return err
		}
	}
	f.Add("Step rate", "%s", jobreport.StepRate(answer.Protection))
	label := "Protection"
	for _, line := range jobreport.ProtectionLines(answer.Protection) {
		f.Add(label, "%s", line)
		label = ""
	}
	f.Add("Findings", "%s", describeFindings(answer))
	if checkpoint.IsSearched(answer.Job.Spec) {
		ledger, _ := c.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: id}) // Other users may not see it.
		f.Add("Saves in", "%s", strings.Join(checkpoint.FoundDirectories(ledger.GetCheckpoints()), ", "))
	}
	f.Add("Evaluations", "%s", describeEvaluations(answer.Job))
	for _, advice := range advise(ctx, c, answer.Job) {
		f.Add("Advice", "%s", advice)
	}
	f.Write(a.Out)
	hasRoles := len(answer.Job.Spec.Roles) > 0
	if hasRoles {
		roles.AppendRoles(ctx, a, c, id)
	}
	if len(answer.Shares) > 0 {
		t := cli.Table{Header: []string{"NODE", "TASKS", "CPUS", "GPUS", "MEMORY"}, Right: map[int]bool{1: true}}
		for _, s := range answer.Shares {
			t.Add(s.Node, strconv.Itoa(int(s.Tasks)), s.Cpus, s.Gpus, config.FormatMemory(s.MemoryMb))
		}
		fmt.Fprintln(a.Out)
		t.Write(a.Out, a.Colour)
	}
	if len(answer.Attempts) > 0 {
		t := cli.Table{Header: []string{"ATTEMPT", "STATE", "STARTED", "ENDED", "RESUMED FROM", "THEN", "END"}, Right: map[int]bool{0: true}, Paint: cli.PaintStates(1)}
		hasSeveralScripts := answer.Attempts[0].ScriptBlob != ""
		if hasSeveralScripts {
			t.Header = slices.Insert(t.Header, 2, "SCRIPT")
		}
		for _, at := range answer.Attempts {
			row := []string{strconv.Itoa(int(at.Number)), notation.EnumName(at.State), describe.Timestamp(at.StartTime),
				describe.Timestamp(at.EndTime), jobreport.ResumedFrom(at, formatStep), recovery.Action(at.Action), attemptEnd(at)}
			if hasSeveralScripts {
				row = slices.Insert(row, 2, fmt.Sprintf("%.8s", cmp.Or(at.ScriptBlob, answer.Job.Spec.ScriptBlob)))
			}
			t.Add(row...)
		}
		fmt.Fprintln(a.Out)
		t.Write(a.Out, a.Colour)
	}
	writeNodeChanges(a, answer.Attempts)
	if len(answer.Steps) > 0 {
		t := cli.Table{Header: []string{"STEP", "ATTEMPT", "NAME", "STATE", "TASKS", "NODES", "TIME", "SKEW", "END"},
			Right: map[int]bool{1: true, 4: true, 6: true, 7: true}, Paint: cli.PaintStates(3)}
		for _, s := range answer.Steps {
			name := s.Spec.GetName()
			if owner := jobreport.StepOwner(answer.Job.Spec, s); hasRoles && owner != "" {
				name += " (" + owner + ")"
			}
			t.Add(describe.StepName(s), strconv.Itoa(int(s.Attempt)), name, describe.StepState(s), strconv.Itoa(int(s.NumTasks)), s.NodeList,
				jobreport.StepTime(s, answer.Attempts, now, describe.Duration), startSkew(s), jobreport.StepEnd(s))
		}
		fmt.Fprintln(a.Out)
		t.Write(a.Out, a.Colour)
	}
	return nil
}

// describeFindings names the kinds of finding in all attempts; empty if there are none.
func describeFindings(job *apiv1.GetJobResponse) string {
	var names []string
	for _, at := range job.Attempts {
		for _, finding := range at.Findings {
			name := policy.RowOf(finding.Kind).Name
			if finding.Response != policy.Act {
				name += " (only recorded)"
			}
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("%s; see muster policy show %d", strings.Join(names, ", "), job.Job.Id)
}

// writeNodeChanges lists the nodes that have left or joined running attempts.
func writeNodeChanges(a *cli.App, attempts []*apiv1.Attempt) {
	t, isEmpty := cli.Table{Header: []string{"ATTEMPT", "TIME", "NODE CHANGE"}, Right: map[int]bool{0: true}}, true
	for _, at := range attempts {
		for _, change := range at.Membership.GetChanges() {
			t.Add(strconv.Itoa(int(at.Number)), describe.Timestamp(change.Time), notation.Printable(jobreport.NodeChange(change)))
			isEmpty = false
		}
	}
	if !isEmpty {
		fmt.Fprintln(a.Out)
		t.Write(a.Out, a.Colour)
	}
}

// attemptFields adds what is to be known of the last attempt: its notice, and nodes that are kept for the job.
func attemptFields(ctx context.Context, c *client.Client, f *cli.Fields, spec *apiv1.JobSpec, at *apiv1.Attempt, now time.Time) error {
	if notice := jobreport.NoticeOf(at, now); notice != nil {
		f.Add("Notice", "%s", describe.Notice(at.JobId, notice, now))
	}
	f.Add("Progress", "%s", jobreport.Progress(at, now))
	for _, warning := range jobreport.Warnings(at) {
		f.Add("Warning", "%s", notation.Printable(warning))
	}
	if len(at.LastInspection.GetGroups()) > 0 && at.Watch.GetWarningMessage() != "" {
		f.Add("Stacks", "muster postmortem %d", at.JobId)
	}
	if at.ImexChannel != 0 {
		f.Add("IMEX channel", "%d", at.ImexChannel)
	}
	f.Add("Spares", "%s", jobreport.Spares(spec, at))
	if len(at.Kept) == 0 {
		return nil
	}
	answer, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	nameOf := map[uint32]string{}
	for _, n := range answer.Nodes {
		nameOf[n.Number] = n.Spec.GetName()
	}
	if at.EndTime == nil {
		for _, line := range jobreport.SpareNodes(at, nameOf) {
			f.Add(line.Label, "%s", notation.Printable(line.Text))
		}
		return nil
	}
	var names []string
	for _, kept := range at.Kept {
		names = append(names, nameOf[kept.Node])
	}
	text := notation.Fold(names)
	if at.KeepUntil != nil {
		text += ", until " + describe.Timestamp(at.KeepUntil)
	}
	f.Add("Kept nodes", "%s", text)
	return nil
}

// advise returns what would make a running job that saves lose less. The job can be shown without it, as by older controllers.
func advise(ctx context.Context, c *client.Client, job *apiv1.Job) []string {
	saves := len(job.Spec.Checkpoint.GetDirectories()) > 0 || job.Status.SaveAdvice != nil
	if job.Status.State != apiv1.JobState_JOB_STATE_RUNNING || !saves {
		return nil
	}
	answer, err := c.Goodput().GetGoodput(ctx, &apiv1.GetGoodputRequest{Filter: &apiv1.JobFilter{JobIds: []uint32{job.Id}}})
	if err != nil || len(answer.Jobs) != 1 {
		return nil
	}
	return answer.Jobs[0].Advice
}

func formatStep(step uint64) string { return strconv.FormatUint(step, 10) }

func attemptEnd(at *apiv1.Attempt) string {
	class, message := jobreport.Outcome(at), at.EndSentence
	if restart := at.Restart.GetMessage(); restart != "" && restart != message {
		message = strings.TrimPrefix(message+"; then "+restart, "; ")
	}
	if class == "" || message == "" {
		return cmp.Or(class, message)
	}
	return class + ": " + message
}

// startSkew is the time between the first and the last node that began a step, by the nodes' own clocks; empty until two nodes have told.
func startSkew(s *apiv1.Step) string {
	if s.StartSkewUs == 0 {
		return ""
	}
	return fmt.Sprintf("%.1f ms", float64(s.StartSkewUs)/1000)
}

func jobFields(j *apiv1.Job, now time.Time) *cli.Fields {
	f := &cli.Fields{}
	sp, st, q := j.Spec, j.Status, j.Spec.GetResources()
	f.Add("Job", "%s %s", jobreport.Name(j), sp.Name)
	f.Add("Dependency", "%s", st.Dependency)
	f.Add("State", "%s", describe.JobState(j))
	f.Add("Reason", "%s", describe.JobReason(j))
	f.Add("User", "%s (%d)", j.Owner.GetUser(), j.Owner.GetUid())
	f.Add("Account", "%s", sp.Account)
	f.Add("Partition", "%s", st.Partition)
	f.Add("Priority", "%d", st.Priority)
	f.Add("Submitted", "%s", describe.Timestamp(st.SubmitTime))
	f.Add("Started", "%s", describe.Timestamp(st.StartTime))
	f.Add("Ended", "%s", describe.Timestamp(st.EndTime))
	if st.State != apiv1.JobState_JOB_STATE_PENDING { // It has the start of the attempt before.
		f.Add("Run time", "%s", describe.RunTime(st, now))
		if st.Suspension != nil {
			f.Add("Suspended", "%s in total", describe.Duration(suspension.Total(st.Suspension, now)))
		}
	}
	if st.TimeLimitS > 0 {
		f.Add("Time limit", "%s", config.FormatTime(st.TimeLimitS))
	}
	if c := st.Cap; c != nil {
		f.Add("Capped", "from %s, because %s", config.FormatTime(c.WholeLimitS), c.Message)
	}
	f.Add("Ends soon", "%s", st.EndWarning.GetMessage())
	if describe.HasEnded(j) {
		f.Add("Exit code", "%s", value.ExitCode(st.ExitCode, st.ExitSignal))
	}
	if st.Attempt > 0 {
		f.Add("Attempt", "%d (%s)", st.Attempt, jobreport.Restarts(st))
	}
	var avoided, avoidedMachines []string
	for _, n := range st.AvoidedNodes {
		if n.Machine != "" {
			avoidedMachines = append(avoidedMachines, n.Machine)
		} else {
			avoided = append(avoided, n.Node)
		}
	}
	notation.Sort(avoided)
	f.Add("Avoided nodes", "%s", notation.Fold(avoided))
	f.Add("Avoided machines", "%s", strings.Join(avoidedMachines, ", "))
	if st.RestoreWarningMessage != "" {
		f.Add("After a restore", "%s", st.RestoreWarningMessage)
	}
	if trace := tracecontext.Parse(j.Trace.GetTraceparent()); trace.IsValid() {
		f.Add("Trace", "%s", trace.Trace)
	}
	f.Add("Nodes", "%s", st.NodeList)
	f.Add("Requested", "%s", jobreport.Request(q))
	for _, pin := range containerspec.Images(j) {
		f.Add("Image", "%s", strings.TrimSpace(pin.Image+" "+pin.Digest))
	}
	f.Add("Recovery", "%s", jobreport.Recovery(sp, config.FormatTime))
	f.Add("Checkpoints", "%s", strings.Join(sp.Checkpoint.GetDirectories(), ", "))
	f.Add("Command", "%s", strings.TrimSpace(strings.TrimPrefix(sp.CommandLine, "(null)")))
	f.Add("Site options", "%s", value.SiteOptions(sp.TaskOptions))
	f.Add("Directory", "%s", sp.WorkDir)
	f.Add("Output", "%s", jobreport.OutputFile(j))
	f.Add("Comment", "%s", sp.Comment)
	return f
}

func showStep(ctx context.Context, a *cli.App, text string) error {
	job, step, err := jobselect.FindStep(ctx, a, text)
	if err != nil {
		return err
	}
	return a.WithClient(ctx, func(api *client.Client) error { return printStep(ctx, a, api, text, job, step) })
}

func printStep(ctx context.Context, a *cli.App, c *client.Client, text string, job, step uint32) error {
	answer, err := c.Jobs().GetStep(ctx, &apiv1.GetStepRequest{JobId: job, StepId: step})
	if err != nil {
		return err
	}
	record, err := c.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: job})
	if err == nil { // The step is shown without its job too.
		jobselect.WarnOfArray(a, text, record.Job)
	}
	if a.JSON {
		return a.PrintJSON(answer)
	}
	s, f := answer.Step, &cli.Fields{}
	f.Add("Step", "%s %s", describe.StepName(s), s.Spec.GetName())
	f.Add("Attempt", "%d", s.Attempt)
	f.Add("State", "%s", describe.StepState(s))
	f.Add("Tasks", "%d on %s", s.NumTasks, s.NodeList)
	f.Add("Command", "%s", strings.Join(s.Spec.GetArgs(), " "))
	f.Add("Site options", "%s", value.SiteOptions(s.Spec.GetTaskOptions()))
	f.Add("Started", "%s", describe.Timestamp(s.StartTime))
	f.Add("Ended", "%s", describe.Timestamp(s.EndTime))
	f.Add("Run time", "%s", jobreport.StepTime(s, record.GetAttempts(), time.Now(), describe.Duration))
	f.Add("Start skew", "%s", startSkew(s))
	f.Add("End", "%s", jobreport.StepEnd(s))
	f.Write(a.Out)
	return nil
}
