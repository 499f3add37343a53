package reports

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// PostmortemCommand is `muster postmortem`.
func PostmortemCommand(a *cli.App) *cobra.Command {
	var attempt uint32
	c := &cobra.Command{
		Use: "postmortem [JOB]", Short: "Explain why a job's attempts failed, what was lost and what happens next",
		Long: `For each failed attempt of a job, show the program's first error, the evidence, what failed first, its last lines of output,
the work lost, and what happens next and why.
It also lists restarts on request, and the nodes, steps and replica groups that attempts outlived.
Attempts that a user cancelled or requeued are shown only with --attempt.
For the id of an array, group the elements by the first error of their latest failure.
Inside a job, JOB defaults to the current job.`,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 1 && attempt == 0 {
				if isArray, err := printIfArray(c.Context(), a, args[0]); isArray || err != nil {
					return err
				}
			}
			return jobselect.WithJob(a, c, args, func(ctx context.Context, api *client.Client, job uint32) error {
				return printPostmortem(ctx, a, api, job, attempt)
			})
		},
	}
	c.Flags().Uint32Var(&attempt, "attempt", 0, "show only the attempt with this `number` (from 1), even if it did not fail")
	return c
}

func printPostmortem(ctx context.Context, a *cli.App, api *client.Client, job, attempt uint32) error {
	inquest, err := inquire(ctx, api, job)
	if err != nil {
		return err
	}
	found, err := inquest.attempts(attempt)
	if err != nil {
		return err
	}
	if a.JSON {
		return a.PrintValue(map[string]any{"jobId": job, "state": describe.JobState(inquest.job), "failures": found})
	}
	if len(found) == 0 {
		fmt.Fprintf(a.Out, "No attempt of job %s has failed\n", jobreport.Name(inquest.job))
	}
	for i, f := range found {
		if i > 0 {
			fmt.Fprintln(a.Out)
		}
		f.print(a, inquest)
	}
	return nil
}

// inquest is what is known of a job.
type inquest struct {
	job    *apiv1.Job
	detail *apiv1.GetJobResponse
	resume *apiv1.ResumePoint // of the attempt that would come next; nil: none
	nodes  map[uint32]*apiv1.Node
	// isRestricted is set if the caller may see neither checkpoints nor output. resume is then unknown.
	isRestricted bool
}

// inquire asks for a job, its checkpoints and the nodes on which something failed.
func inquire(ctx context.Context, api *client.Client, id uint32) (*inquest, error) {
	detail, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
	if err != nil {
		return nil, err
	}
	q := &inquest{job: detail.Job, detail: detail, nodes: map[uint32]*apiv1.Node{}}
	ledger, err := api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: id})
	switch {
	case err == nil && ledger.Resume != nil:
		q.resume = checkpoint.Point(ledger.Resume)
	case connect.CodeOf(err) == connect.CodePermissionDenied: // who may not see the checkpoints may see the rest
		q.isRestricted = true
	case err != nil:
		return nil, err
	}
	names := map[string]bool{}
	for _, at := range detail.Attempts {
		if at.FaultNode != "" {
			names[at.FaultNode] = true
		}
	}
	for _, s := range detail.Steps {
		if s.FirstFailure == nil {
			continue
		}
		hosts, err := notation.Expand(s.NodeList)
		if err != nil {
			return nil, fmt.Errorf("read the nodes of step %s: %w", describe.StepName(s), err)
		}
		for _, host := range hosts {
			names[host] = true
		}
	}
	if len(names) == 0 {
		return q, nil
	}
	list, err := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: slices.Sorted(maps.Keys(names))})
	if errdetail.Reason(err) == "NODE_UNKNOWN" { // One of them was removed since.
		list, err = api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	}
	if err != nil {
		return nil, err
	}
	for _, n := range list.Nodes {
		q.nodes[n.Number] = n
	}
	return q, nil
}

// failure is what is said of one attempt; its JSON form is what --json prints.
type failure struct {
	// Restart is a request to restart that did not end the attempt.
	Restart  string     `json:"restart,omitempty"`
	Attempt  uint32     `json:"attempt"`
	Class    string     `json:"class"`
	Sentence string     `json:"sentence"`
	Failed   *time.Time `json:"failed,omitempty"`
	Ended    *time.Time `json:"ended,omitempty"`
	Node     string     `json:"node,omitempty"`
	Findings []string   `json:"findings,omitempty"`
	Task     *deadTask  `json:"firstTask,omitempty"`
	// LostSteps and LostSeconds are training that has to be repeated.
	LostSteps   uint64 `json:"lostSteps"`
	LostSeconds uint64 `json:"lostSeconds"`
	Action      string `json:"action"`
	Next        string `json:"next"`
	// NodeChanges are the nodes that left while it ran. Warnings are its stragglers and idle GPUs.
	NodeChanges []string `json:"nodeChanges,omitempty"`
	Warnings    []string `json:"warnings,omitempty"`
	// Evidence is what the nodes showed, BlamedNodes are those that the restart does without, and ActionReason says why Action followed.
	Evidence     []string `json:"evidence,omitempty"`
	BlamedNodes  []string `json:"blamedNodes,omitempty"`
	ActionReason string   `json:"actionReason,omitempty"`
	// GroupFailures are the diagnoses of its replicas or replica groups.
	GroupFailures []string `json:"groupFailures,omitempty"`
	// Roles has the restarts of each role's replicas, and its failed update.
	Roles []string `json:"roles,omitempty"`
	// Hang is what the nodes showed when it, or one of its replica groups, last hung.
	Hang *hang `json:"hang,omitempty"`
	// FirstError is the error in its output that best explains its end.
	FirstError *firstError `json:"firstError,omitempty"`
	// Hidden names the members that the caller may not see, which are empty or 0.
	Hidden []string `json:"hidden,omitempty"`

	outcome, actionTaken, lossCaveat string
	detectedAfter                    time.Duration
}

// deadTask is the first task that ended with an error.
type deadTask struct {
	Step      string `json:"step"`
	Rank      uint32 `json:"rank"`
	Node      string `json:"node"`
	Code      uint32 `json:"code"`
	Signal    uint32 `json:"signal"`
	LastLines string `json:"lastLines,omitempty"`
}

// attempts tells of every attempt that has failed or lost a node, or of one that is named.
func (q *inquest) attempts(only uint32) ([]*failure, error) {
	found := []*failure{}
	for i, at := range q.detail.Attempts {
		isEventful := jobreport.Failed(at) || len(at.Membership.GetChanges()) > 0 || at.Observations.GetGpusIdleSince() != nil ||
			len(q.groupFailures(at)) > 0 || q.job.Status.Intervention.GetAttempt() == at.Number || at.Restart != nil || q.outlivedFailedStep(at) ||
			len(at.Warnings) > 0 || at.LackedCheckpoint || at.Watch.GetWarningMessage() != "" || len(jobreport.RoleRestarts(q.job.Spec, at)) > 0
		if at.Number == only || (only == 0 && isEventful) {
			found = append(found, q.examine(i))
		}
	}
	if only != 0 && len(found) == 0 {
		return nil, fmt.Errorf("job %s has no record of attempt %d: its latest attempt is %d", jobreport.Name(q.job), only, q.job.Status.Attempt)
	}
	return found, nil
}

// outlivedFailedStep reports whether a script has gone on after a failed step, which a pipe or a missing check can hide.
func (q *inquest) outlivedFailedStep(at *apiv1.Attempt) bool {
	return at.Failure == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED && q.firstTask(at) != nil
}

func (q *inquest) examine(i int) *failure {
	at := q.detail.Attempts[i]
	f := &failure{
		Attempt: at.Number, Class: recovery.Class(at.Failure), Sentence: at.EndSentence, Failed: instant(at.FaultTime), Ended: instant(at.EndTime),
		Node: at.FaultNode, Task: q.firstTask(at), Action: recovery.Action(at.Action), actionTaken: jobreport.Decision(at),
		Warnings: jobreport.Warnings(at), outcome: jobreport.Outcome(at),
		GroupFailures: q.groupFailures(at), Roles: jobreport.RoleRestarts(q.job.Spec, at), detectedAfter: jobreport.DetectedAfter(at),
		Evidence: jobreport.Evidence(at.Diagnosis), BlamedNodes: slices.Clone(at.Diagnosis.GetBlamedNodes()), ActionReason: at.Diagnosis.GetActionMessage(),
	}
	f.Evidence = append(f.Evidence, jobreport.OtherFailedNodes(at)...)
	f.Hang = describeHang(cmp.Or(at.LastInspection, at.Hang))
	if restart := at.Restart.GetMessage(); restart != at.EndSentence {
		f.Restart = restart
	}
	f.FirstError = describeFirstError(at.FirstError)
	notation.Sort(f.BlamedNodes)
	for _, change := range at.Membership.GetChanges() {
		f.NodeChanges = append(f.NodeChanges, describe.Timestamp(change.Time)+": "+jobreport.NodeChange(change))
	}
	for _, n := range q.nodes {
		if n.Spec.GetName() == at.FaultNode {
			f.Findings = jobreport.Findings(n, at)
		}
	}
	var next *apiv1.Attempt
	if i+1 < len(q.detail.Attempts) {
		next = q.detail.Attempts[i+1]
	}
	resume := jobreport.ResumeAfter(q.detail.Attempts, i, q.resume)
	from := describeResume(resume)
	if slices.ContainsFunc(q.detail.Attempts, func(later *apiv1.Attempt) bool { return resume != nil && later.LocalResume == resume }) {
		from += " (a local checkpoint)"
	}
	if size := len(next.GetPlacement().GetEpochs()); size != 0 && size != len(at.Placement.GetEpochs()) {
		from += fmt.Sprintf(", on %d nodes instead of %d", size, len(at.Placement.GetEpochs()))
	}
	hasRestarted := slices.ContainsFunc(q.detail.Attempts[i+1:], func(later *apiv1.Attempt) bool { return later.StartTime != nil })
	if jobroles.HasOnlyServices(q.job.Spec) { // It has neither a checkpoint nor work to repeat.
		from = "with new replicas"
	} else if q.isRestricted && !hasRestarted {
		from = "from its latest checkpoint, if it has one (" + notShown + ")"
		f.Hidden = []string{"lostSteps", "lostSeconds"}
	} else if at.Failure != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		f.LostSteps, f.LostSeconds = jobreport.Loss(at, resume)
		if resume == nil {
			f.lossCaveat = unlessResumedAlone
		}
	}
	if q.isRestricted && f.Task != nil {
		f.Hidden = append(f.Hidden, "lastLines")
	}
	f.Next = q.next(at, next, from)
	return f
}

func (q *inquest) groupFailures(at *apiv1.Attempt) (lines []string) {
	for _, step := range q.detail.Steps {
		if text := jobreport.GroupFailure(q.job.Spec, step); step.Attempt == at.Number && text != "" {
			lines = append(lines, describe.Timestamp(step.EndTime)+": "+text)
		}
	}
	return lines
}

const (
	notShown = "shown only to the job's owner and operators"
	// unlessResumedAlone qualifies a restart for which Muster has no checkpoint. The program may have its own.
	unlessResumedAlone = ", unless the program resumes by itself"
)

func describeResume(resume *apiv1.ResumePoint) string {
	switch {
	case resume == nil:
		return "from the beginning" + unlessResumedAlone
	case resume.Step == 0: // unknown
		return "from " + cmp.Or(resume.Path, "a checkpoint")
	case resume.Path == "": // local, or hidden from the caller
		return fmt.Sprintf("from step %d", resume.Step)
	}
	return fmt.Sprintf("from step %d (%s)", resume.Step, resume.Path)
}

// firstTask is the task that ended with an error before all others of the attempt; nil if none did by itself.
func (q *inquest) firstTask(at *apiv1.Attempt) *deadTask {
	isOutlived := func(step *apiv1.Step) bool {
		hasServiceRestarted := jobroles.IsServiceStep(q.job.Spec, step.Spec) && step.Diagnosis.GetAction() == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
		return jobreport.IsOutlivedError(step, at) || hasServiceRestarted && jobreport.Failed(at)
	}
	step := jobreport.FirstFailedStep(slices.DeleteFunc(slices.Clone(q.detail.Steps), isOutlived), at.Number)
	if step == nil {
		return nil
	}
	task := step.FirstFailure
	return &deadTask{
		Step: describe.StepName(step), Rank: task.Rank, Node: q.nodes[task.Node].GetSpec().GetName(), Code: task.Code, Signal: task.Signal,
		LastLines: task.LastLines,
	}
}

// next says what follows on an attempt. from says where a restart begins.
func (q *inquest) next(at, next *apiv1.Attempt, from string) string {
	if _, isAsNamed := checkpoint.Resumed(next); !isAsNamed {
		from = fmt.Sprintf("where the program chose: the first step that was seen is %d", next.FirstTrainingStep)
	}
	switch job := q.job; {
	case next != nil && next.StartTime != nil:
		return fmt.Sprintf("attempt %d started at %s, %s", next.Number, describe.Timestamp(next.StartTime), from)
	case next != nil && next.EndTime == nil:
		return fmt.Sprintf("attempt %d is preparing its nodes", next.Number)
	case next != nil:
		return fmt.Sprintf("attempt %d ended before it started", next.Number)
	case at.Diagnosis.GetDeadline() != nil:
		return "that depends on what the checks find"
	case job.Status.State == apiv1.JobState_JOB_STATE_CANCELLED:
		return "no restart: the job was cancelled"
	case job.Status.State == apiv1.JobState_JOB_STATE_COMPLETED:
		return "the job has completed"
	case describe.HasEnded(job):
		return strings.TrimSuffix("no restart: the job ended as "+describe.JobState(job)+"; "+jobreport.RemedyFor(job, at.Failure), "; ")
	case job.Status.Intervention != nil && job.Status.Held == 0:
		return "the job needs a person: " + notation.Printable(job.Status.Intervention.Message)
	case job.Status.Completing && at.FinalState != apiv1.JobState_JOB_STATE_PENDING:
		return "no restart: the job ends when its nodes have confirmed cleanup"
	case job.Status.Intervention != nil && at.LackedCheckpoint: // Where it restarts depends on the remedy.
		return "the job is " + notation.Printable(job.Status.Intervention.Message)
	case job.Status.Intervention != nil:
		return fmt.Sprintf("the job is %s; it then restarts %s", notation.Printable(job.Status.Intervention.Message), from)
	case job.Status.Held != 0:
		return fmt.Sprintf("the job is held (%s); after `muster release %s` it restarts %s", describe.JobReason(job), jobreport.Name(job), from)
	case at.EndTime == nil:
		return "the attempt is still running"
	}
	return fmt.Sprintf("the job is pending (%s) and will restart %s", describe.JobReason(q.job), from)
}

// print writes a page.
func (f *failure) print(a *cli.App, q *inquest) {
	what := cmp.Or(f.outcome, "did not fail")
	fmt.Fprintf(a.Out, "Job %s %s, attempt %d of %d: %s\n",
		jobreport.Name(q.job), notation.Printable(q.job.Spec.GetName()), f.Attempt, q.job.Status.Attempt, what)
	p := &cli.Fields{}
	f.FirstError.addFields(p)
	p.Add("  Cause", "%s", f.Sentence)
	for _, evidence := range f.Evidence {
		p.Add("  Evidence", "%s", notation.Printable(evidence))
	}
	p.Add("  Faulty node", "%s", f.Node)
	if !slices.Equal(f.BlamedNodes, []string{f.Node}) {
		p.Add("  Blamed nodes", "%s", notation.Fold(f.BlamedNodes))
	}
	for _, role := range f.Roles {
		p.Add("  Role", "%s", role)
	}
	label := "  Group failure"
	if len(q.job.Spec.GetRoles()) > 0 {
		label = "  Replica failure"
	}
	for _, group := range f.GroupFailures {
		p.Add(label, "%s", notation.Printable(group))
	}
	for _, finding := range f.Findings {
		p.Add("  Node condition", "%s", finding)
	}
	for _, change := range f.NodeChanges {
		p.Add("  Node change", "%s", notation.Printable(change))
	}
	for _, warning := range f.Warnings {
		p.Add("  Warning", "%s", notation.Printable(warning))
	}
	if t := f.Task; t != nil {
		how := fmt.Sprintf("exit code %d", t.Code)
		if t.Signal != 0 {
			how = fmt.Sprintf("signal %d (%s)", t.Signal, strings.ReplaceAll(value.SignalWord(int(t.Signal)), "_", " "))
		}
		p.Add("  First failed task", "rank %d of step %s on %s: %s", t.Rank, t.Step, t.Node, how)
	}
	if f.Hang != nil {
		f.Hang.addFields(p)
	}
	if f.Ended != nil {
		p.Add("  Ended", "%s", describe.DateTime(*f.Ended))
	}
	if f.detectedAfter > 0 {
		p.Add("  Detected", "%.0f s after the failure", f.detectedAfter.Seconds())
	}
	switch lost := describe.Duration(time.Duration(f.LostSeconds) * time.Second); {
	case slices.Contains(f.Hidden, "lostSteps"):
		p.Add("  Lost", notShown)
	case f.LostSteps > 0:
		p.Add("  Lost", "at least %d training steps, and %s of this attempt%s", f.LostSteps, lost, f.lossCaveat)
	case f.LostSeconds > 0:
		p.Add("  Lost", "%s of this attempt's training%s", lost, f.lossCaveat)
	}
	p.Add("  Action", "%s", f.actionTaken)
	p.Add("  Request", "%s", f.Restart)
	p.Add("  Next", "%s", f.Next)
	if slices.Contains(f.Hidden, "lastLines") {
		p.Add("  Last output", notShown)
	}
	p.Write(a.Out)
	if f.Hang != nil {
		f.Hang.printStacks(a.Out)
	}
	if f.Task != nil && f.Task.LastLines != "" {
		fmt.Fprintf(a.Out, "  Last output:\n")
		for line := range strings.Lines(f.Task.LastLines) {
			fmt.Fprintf(a.Out, "    %s\n", notation.Printable(strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "    ")))
		}
	}
}

// instant is a time of the cluster for JSON; nil for none.
func instant(t *timestamppb.Timestamp) *time.Time {
	if t == nil {
		return nil
	}
	return new(t.AsTime())
}
