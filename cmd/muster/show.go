package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/ops/jobreport"
	"github.com/muster-hpc/muster/proto/containerspec"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/suspension"
	"github.com/muster-hpc/muster/proto/tracecontext"
	"github.com/muster-hpc/muster/rpc/client"
)

func (a *app) showCommand() *cobra.Command {
	c := &cobra.Command{Use: "show job|step|node|partition NAME", Short: "Show details of a job, step, node or partition", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			return usagef("show needs the kind of object: %s", c.UseLine())
		}}
	c.AddCommand(
		&cobra.Command{Use: "job JOB", Short: "Show a job with its attempts and steps", Args: exactlyOne("a job id"),
			RunE: func(c *cobra.Command, args []string) error { return a.showJob(c.Context(), args[0]) }},
		&cobra.Command{Use: "step JOB.STEP", Short: "Show a step (JOB.batch: the batch script)", Args: exactlyOne("a step id such as 17.0"),
			RunE: func(c *cobra.Command, args []string) error { return a.showStep(c.Context(), args[0]) }},
		&cobra.Command{Use: "node NODE", Short: "Show a node", Args: exactlyOne("a node name"),
			RunE: func(c *cobra.Command, args []string) error { return a.showNode(c.Context(), args[0]) }},
		&cobra.Command{Use: "partition NAME", Short: "Show a partition", Args: exactlyOne("a partition name"),
			RunE: func(c *cobra.Command, args []string) error { return a.showPartition(c.Context(), args[0]) }},
	)
	return c
}

func (a *app) showJob(ctx context.Context, text string) error {
	id, err := a.oneJob(ctx, text)
	if err != nil {
		return err
	}
	c, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	answer, err := c.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
	if err != nil {
		return err
	}
	a.warnOfArray(text, answer.Job)
	if a.json {
		return a.printJSON(answer)
	}
	now := time.Now()
	f := jobFields(answer.Job, now)
	if n := len(answer.Attempts); n > 0 {
		if err := attemptFields(ctx, c, f, answer.Attempts[n-1], now); err != nil {
			return err
		}
	}
	for _, advice := range advise(ctx, c, answer.Job) {
		f.add("Advice", "%s", advice)
	}
	f.write(a.out)
	if len(answer.Shares) > 0 {
		t := table{header: []string{"NODE", "TASKS", "CPUS", "GPUS", "MEMORY"}, right: map[int]bool{1: true}}
		for _, s := range answer.Shares {
			t.add(s.Node, strconv.Itoa(int(s.Tasks)), s.Cpus, s.Gpus, config.FormatMemory(s.MemoryMb))
		}
		fmt.Fprintln(a.out)
		t.write(a.out, a.colour)
	}
	if len(answer.Attempts) > 0 {
		t := table{header: []string{"ATTEMPT", "STATE", "STARTED", "ENDED", "RESUMED FROM", "THEN", "END"}, right: map[int]bool{0: true}, paint: states(1)}
		for _, at := range answer.Attempts {
			state := strings.TrimPrefix(at.State.String(), "ATTEMPT_STATE_")
			t.add(strconv.Itoa(int(at.Number)), state, moment(at.StartTime), moment(at.EndTime), resumedFrom(at), recovery.Action(at.Action), attemptEnd(at))
		}
		fmt.Fprintln(a.out)
		t.write(a.out, a.colour)
	}
	if len(answer.Steps) > 0 {
		t := table{header: []string{"STEP", "ATTEMPT", "NAME", "STATE", "TASKS", "NODES", "TIME", "SKEW", "END"},
			right: map[int]bool{1: true, 4: true, 6: true, 7: true}, paint: states(3)}
		for _, s := range answer.Steps {
			t.add(stepName(s), strconv.Itoa(int(s.Attempt)), s.Spec.GetName(), stepState(s), strconv.Itoa(int(s.NumTasks)), s.NodeList,
				elapsed(s.StartTime, s.EndTime, now), startSkew(s), jobreport.StepEnd(s))
		}
		fmt.Fprintln(a.out)
		t.write(a.out, a.colour)
	}
	return nil
}

// attemptFields adds what is to be known of the last attempt: its notice, and nodes that are kept for the job.
func attemptFields(ctx context.Context, c *client.Client, f *fields, at *apiv1.Attempt, now time.Time) error {
	if at.Notice != nil && at.Notice.WithdrawTime == nil && at.EndTime == nil {
		f.add("Notice", "%s", noticeText(at.JobId, at.Notice, now))
	}
	if at.ImexChannel != 0 {
		f.add("IMEX channel", "%d", at.ImexChannel)
	}
	if len(at.Kept) == 0 {
		return nil
	}
	answer, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	var names []string
	for _, kept := range at.Kept {
		i := slices.IndexFunc(answer.Nodes, func(n *apiv1.Node) bool { return n.Number == kept.Node })
		if i >= 0 {
			names = append(names, answer.Nodes[i].Spec.GetName())
		}
	}
	what := "Spare nodes"
	if at.EndTime != nil {
		what = "Kept nodes"
	}
	text := notation.Fold(names)
	if at.KeepUntil != nil {
		text += ", until " + moment(at.KeepUntil)
	}
	f.add(what, "%s", text)
	return nil
}

// advise returns what would make a running job that saves lose less. The job can be shown without it, as by older controllers.
func advise(ctx context.Context, c *client.Client, job *apiv1.Job) []string {
	if job.Status.State != apiv1.JobState_JOB_STATE_RUNNING || len(job.Spec.Checkpoint.GetDirectories()) == 0 {
		return nil
	}
	answer, err := c.Goodput().GetGoodput(ctx, &apiv1.GetGoodputRequest{Filter: &apiv1.JobFilter{JobIds: []uint32{job.Id}}})
	if err != nil || len(answer.Jobs) != 1 {
		return nil
	}
	return answer.Jobs[0].Advice
}

// resumedFrom is the step from which an attempt went on.
func resumedFrom(at *apiv1.Attempt) string {
	if at.Resume == nil {
		return ""
	}
	return fmt.Sprintf("step %d", at.Resume.Step)
}

func attemptEnd(at *apiv1.Attempt) string {
	class := recovery.Class(at.Failure)
	switch {
	case class == "":
		return at.EndSentence
	case at.EndSentence == "":
		return class
	}
	return class + ": " + at.EndSentence
}

// startSkew is the time between the first and the last node that began a step, by the nodes' own clocks; empty until two nodes have told.
func startSkew(s *apiv1.Step) string {
	if s.StartSkewUs == 0 {
		return ""
	}
	return fmt.Sprintf("%.1f ms", float64(s.StartSkewUs)/1000)
}

func jobFields(j *apiv1.Job, now time.Time) *fields {
	f := &fields{}
	sp, st, q := j.Spec, j.Status, j.Spec.GetResources()
	f.add("Job", "%s %s", jobName(j), sp.Name)
	f.add("Dependency", "%s", st.Dependency)
	f.add("State", "%s", jobState(j))
	f.add("Reason", "%s", why(j))
	f.add("User", "%s (%d)", j.Owner.GetUser(), j.Owner.GetUid())
	f.add("Account", "%s", sp.Account)
	f.add("Partition", "%s", st.Partition)
	f.add("Priority", "%d", st.Priority)
	f.add("Submitted", "%s", moment(st.SubmitTime))
	f.add("Started", "%s", moment(st.StartTime))
	f.add("Ended", "%s", moment(st.EndTime))
	if st.State != apiv1.JobState_JOB_STATE_PENDING { // It has the start of the attempt before.
		f.add("Run time", "%s", ran(st, now))
		if st.Suspension != nil {
			f.add("Suspended", "%s in total", clock(suspension.Total(st.Suspension, now)))
		}
	}
	if st.TimeLimitS > 0 {
		f.add("Time limit", "%s", config.FormatTime(st.TimeLimitS))
	}
	if ended(j) {
		f.add("Exit code", "%s", exitText(st.ExitCode, st.ExitSignal))
	}
	if st.Attempt > 0 {
		f.add("Attempt", "%d (%s)", st.Attempt, jobreport.Restarts(st))
	}
	if trace := tracecontext.Parse(j.Trace.GetTraceparent()); trace.IsValid() {
		f.add("Trace", "%s", trace.Trace)
	}
	f.add("Nodes", "%s", st.NodeList)
	f.add("Requested", "%s", jobreport.Request(q))
	for _, pin := range containerspec.Images(j) {
		f.add("Image", "%s", strings.TrimSpace(pin.Image+" "+pin.Digest))
	}
	f.add("Recovery", "%s", jobreport.Recovery(sp, config.FormatTime))
	f.add("Checkpoints", "%s", strings.Join(sp.Checkpoint.GetDirectories(), ", "))
	f.add("Command", "%s", strings.TrimSpace(strings.TrimPrefix(sp.CommandLine, "(null)")))
	f.add("Directory", "%s", sp.WorkDir)
	f.add("Output", "%s", sp.StdoutPath)
	f.add("Comment", "%s", sp.Comment)
	return f
}

// oneStep reads "17.0", "17.batch", "17_4.0".
func (a *app) oneStep(ctx context.Context, text string) (job, step uint32, err error) {
	first, second, _ := strings.Cut(text, ".")
	number, err := strconv.ParseUint(second, 10, 32)
	if second == "batch" {
		number, err = batchStep, nil
	}
	if err != nil {
		return 0, 0, usagef("invalid step id %q: use JOB.STEP, for example 17.0 or 17.batch", text)
	}
	job, err = a.oneJob(ctx, first)
	return job, uint32(number), err
}

func (a *app) showStep(ctx context.Context, text string) error {
	job, step, err := a.oneStep(ctx, text)
	if err != nil {
		return err
	}
	c, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	answer, err := c.Jobs().GetStep(ctx, &apiv1.GetStepRequest{JobId: job, StepId: step})
	if err != nil {
		return err
	}
	a.lookUpAndWarnOfArray(ctx, c, text, job)
	if a.json {
		return a.printJSON(answer)
	}
	s, f := answer.Step, &fields{}
	f.add("Step", "%s %s", stepName(s), s.Spec.GetName())
	f.add("Attempt", "%d", s.Attempt)
	f.add("State", "%s", stepState(s))
	f.add("Tasks", "%d on %s", s.NumTasks, s.NodeList)
	f.add("Command", "%s", strings.Join(s.Spec.GetArgs(), " "))
	f.add("Started", "%s", moment(s.StartTime))
	f.add("Ended", "%s", moment(s.EndTime))
	f.add("Run time", "%s", elapsed(s.StartTime, s.EndTime, time.Now()))
	f.add("Start skew", "%s", startSkew(s))
	f.add("End", "%s", jobreport.StepEnd(s))
	f.write(a.out)
	return nil
}

func (a *app) showNode(ctx context.Context, name string) error {
	c, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	answer, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: []string{name}})
	if err != nil {
		return err
	}
	if len(answer.Nodes) == 0 {
		return fmt.Errorf("there is no node %s: see `muster nodes`", name)
	}
	n := answer.Nodes[0]
	if a.json {
		return a.printJSON(n)
	}
	f := &fields{}
	f.add("Node", "%s (number %d)", n.Spec.Name, n.Number)
	f.add("State", "%s", stateIn(n, answer))
	if n.Reason != "" {
		f.add("Reason", "%s (%s, %s)", n.Reason, n.ReasonBy, moment(n.ReasonTime))
	}
	f.add("Pool", "%s", describePower(n.Power))
	f.add("Less hardware", "%s", n.Shortfall.GetMessage())
	f.add("Partitions", "%s", partitionsOf(n.Spec.Name, answer.Partitions))
	f.add("CPUs", "%d of %d allocated (%s)", n.CpusAllocated, n.Spec.Cpus, notation.Mask(n.CpusAllocatedMask))
	f.add("Memory", "%s of %s allocated", config.FormatMemory(n.MemoryAllocatedMb), config.FormatMemory(n.Spec.MemoryMb))
	if len(n.Spec.Gpus) > 0 {
		busy := notation.Mask(n.GpusAllocatedMask)
		f.add("GPUs", "%s (%s)", gpuCounts(n), busy)
	}
	var owners []string
	for _, o := range n.Owners {
		owner := formatNodeJob(uint32(o >> 32))
		if o>>32 != 0 {
			owner += fmt.Sprintf(" (attempt %d)", uint32(o))
		}
		owners = append(owners, owner)
	}
	f.add("Jobs", "%s", strings.Join(owners, ", "))
	f.add("Block", "%s", n.Spec.Block)
	f.add("NVLink domain", "%s", n.Spec.NvlinkDomain)
	if !nodestatus.IsPoweredOff(n) {
		f.add("Agent", "%s, version %s", n.Spec.AgentAddress, n.Spec.AgentVersion)
	}
	f.add("Epoch", "%d", n.Epoch)
	f.add("Boot", "%s", n.Instance.GetBootId())
	f.add("Joined", "%s", moment(n.JoinTime))
	if n.Spec.Declared {
		f.add("Hardware", "declared, not detected")
	}
	f.add("Limitations", "%s", strings.Join(n.Spec.Limitations, "; "))
	if n.Suspect {
		f.add("Suspect", "its lease expired: it gets no new jobs, and the other nodes of its jobs are probing it")
	}
	if n.Untested {
		f.add("Untested", "a job failure was attributed to it: it gets no new jobs until its health checks pass")
	}
	if n.HealthDrainWithheld {
		f.add("Drain", "withheld: the hourly cap on automatic drains is reached (setting health_drain_percent)")
	}
	f.write(a.out)
	a.writeDevices(n)
	a.writeFaults(n)
	writeConditions(a.out, n)
	return nil
}

func (a *app) showPartition(ctx context.Context, name string) error {
	c, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	answer, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	var known []string
	for _, p := range answer.Partitions {
		if p.Name != name {
			known = append(known, p.Name)
			continue
		}
		if a.json {
			return a.printJSON(p)
		}
		f := &fields{}
		f.add("Partition", "%s", p.Name)
		f.add("State", "%s", map[bool]string{false: "UP", true: "DOWN"}[p.Down])
		f.add("Default", "%s", map[bool]string{false: "no", true: "yes"}[p.IsDefault])
		f.add("Nodes", "%s", p.Nodes)
		limit := func(seconds uint32) string {
			if seconds == 0 {
				return "unlimited"
			}
			return config.FormatTime(seconds)
		}
		f.add("Max time", "%s", limit(p.MaxTimeS))
		f.add("Default time", "%s", map[bool]string{true: "same as max time", false: config.FormatTime(p.DefaultTimeS)}[p.DefaultTimeS == 0])
		if p.MaxNodes > 0 {
			f.add("Max nodes", "%d", p.MaxNodes)
		}
		f.add("Tier", "%d", p.PriorityTier)
		if p.Exclusive {
			f.add("Exclusive", "always")
		}
		f.write(a.out)
		return nil
	}
	return fmt.Errorf("there is no partition %s: this cluster has %s", name, strings.Join(known, ", "))
}
