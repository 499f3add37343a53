package workload

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// caseTimeout bounds awaitEvents. Retention needs about 30 s without a restart, which faults may never leave.
const caseTimeout = time.Minute

func hasEnded(job *apiv1.Job) bool { return job.Status.State >= apiv1.JobState_JOB_STATE_COMPLETED }

// roleOf returns the role in a job's name; empty if the job is not the workload's.
func roleOf(job *apiv1.Job) history.Role {
	rest, isOurs := strings.CutPrefix(job.Spec.Name, namePrefix)
	if !isOurs {
		return ""
	}
	role, _, _ := strings.Cut(rest, "-")
	return history.Role(role)
}

func (w *Workload) getJob(ctx context.Context, id uint32) (response *apiv1.GetJobResponse, err error) {
	err = w.api.insist(ctx, func(ctx context.Context, api *client.Client) error {
		response, err = api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
		return err
	})
	return response, err
}

// listJobs returns the workload's jobs that match the filter.
func (w *Workload) listJobs(ctx context.Context, filter *apiv1.JobFilter) ([]*apiv1.Job, error) {
	var jobs []*apiv1.Job
	for page := new(apiv1.Page); ; {
		err := w.api.insist(ctx, func(ctx context.Context, api *client.Client) error {
			response, err := api.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Filter: filter, Page: page})
			if err == nil {
				jobs, page = append(jobs, response.Jobs...), &apiv1.Page{Token: response.NextToken}
			}
			return err
		})
		if err != nil || page.Token == "" {
			return slices.DeleteFunc(jobs, func(job *apiv1.Job) bool { return roleOf(job) == "" }), err
		}
	}
}

// awaitJob waits until the job or ctx has ended.
func (w *Workload) awaitJob(ctx context.Context, id uint32) {
	for wake.Sleep(ctx, pollInterval) {
		if response, err := w.getJob(ctx, id); err != nil || hasEnded(response.Job) {
			return
		}
	}
}

// awaitAllJobs waits until ctx or every job that can run has ended. Muster holds a job after repeated launch failures, which faults
// cause. Such a job is released, as its user would do.
func (w *Workload) awaitAllJobs(ctx context.Context) {
	for wake.Sleep(ctx, pollInterval) {
		jobs, err := w.listJobs(ctx, &apiv1.JobFilter{Active: true})
		jobs = slices.DeleteFunc(jobs, func(job *apiv1.Job) bool { return roleOf(job) == history.Target })
		if err != nil || len(jobs) == 0 {
			return
		}
		for _, job := range jobs {
			if job.Status.Held == 0 || job.Status.LaunchFailures == 0 {
				continue
			}
			_ = w.api.call(ctx, func(ctx context.Context, api *client.Client) error { // The next round tries again.
				_, err := tryChange(ctx, api, change{id: client.NewRequestID(), Request: history.Request{Verb: history.Release, JobID: job.Id}})
				return err
			})
		}
	}
}

// awaitEvents lets the trainers run until their logs have a case for a checker.
func (w *Workload) awaitEvents(ctx context.Context, showsCase func([]history.Event) bool) {
	ctx, cancel := context.WithTimeout(ctx, caseTimeout)
	defer cancel()
	for {
		events, err := w.readLogs()
		if err != nil || showsCase(events) || !wake.Sleep(ctx, pollInterval) {
			return
		}
	}
}

// showsRetention reports whether the paced trainer has seen a checkpoint disappear.
func (w *Workload) showsRetention(events []history.Event) bool {
	return showsDeletion(slices.DeleteFunc(events, func(e history.Event) bool { return e.JobID != w.pacedTrainer }))
}

// showsDeletion reports whether the first checkpoint in one job's events has disappeared.
func showsDeletion(events []history.Event) bool {
	first := slices.IndexFunc(events, func(e history.Event) bool { return e.Kind == history.Saved })
	return first >= 0 && slices.ContainsFunc(events[first:], func(e history.Event) bool {
		return e.Kind == history.Listed && !slices.Contains(e.Listing, events[first].Step)
	})
}

// collectJobs records the final state of all jobs. For a target that is also a last read, which shows a lost update.
func (w *Workload) collectJobs(ctx context.Context) error {
	nodeNames, err := w.readNodes(ctx)
	if err != nil {
		return err
	}
	called := time.Now()
	jobs, err := w.listJobs(ctx, nil)
	if err != nil {
		return err
	}
	for _, job := range jobs {
		final := history.Job{
			ID: job.Id, Name: job.Spec.Name, Role: roleOf(job), Constraints: w.constraints[job.Spec.Name],
			State:  notation.EnumName(job.Status.State),
			Reason: notation.EnumName(job.Status.Reason) + " " + job.Status.Sentence,
		}
		if final.Role == history.Target {
			w.noteRequest(history.Request{Verb: history.Read, Name: final.Name, JobID: job.Id, Call: called, Outcome: history.Done, Seen: viewOf(job)})
		} else {
			response, err := w.getJob(ctx, job.Id)
			if err != nil {
				return fmt.Errorf("job %d: %w", job.Id, err)
			}
			final.Attempts, final.Restarts = startedAttempts(response.Attempts, nodeNames), requestedRestarts(response.Attempts)
		}
		w.record.Jobs = append(w.record.Jobs, final)
	}
	return nil
}

// readNodes records the nodes' charges, and returns their names by number.
func (w *Workload) readNodes(ctx context.Context) (map[uint32]string, error) {
	names := map[uint32]string{}
	err := w.api.insist(ctx, func(ctx context.Context, api *client.Client) error {
		response, err := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
		for _, node := range response.GetNodes() {
			names[node.Number] = node.Spec.Name
			w.noteCharges(node)
		}
		return err
	})
	return names, err
}

func startedAttempts(attempts []*apiv1.Attempt, nodeNames map[uint32]string) []history.Attempt {
	var started []history.Attempt
	for _, a := range attempts {
		if a.StartTime == nil {
			continue
		}
		attempt := history.Attempt{Number: int(a.Number), Start: a.StartTime.AsTime(), Message: a.EndSentence, PreemptedBy: a.PreemptedBy}
		if a.Failure == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION && a.Notice.GetWithdrawTime() != nil {
			attempt.PreemptedBy = a.Notice.ForJob // The victim was already leaving. Only its notice names the preemptor.
		}
		if a.Notice != nil {
			attempt.Notice = notation.EnumName(a.Notice.Cause)
		}
		if a.EndTime != nil {
			attempt.End = a.EndTime.AsTime()
		}
		if a.Failure != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
			attempt.Failure = notation.EnumName(a.Failure)
		}
		for _, group := range a.Placement.GetGroups() {
			for _, number := range group.Nodes {
				attempt.Nodes = append(attempt.Nodes, nodeNames[number])
			}
		}
		started = append(started, attempt)
	}
	return started
}

// readLogs returns the events of all ranks in order of time.
func (w *Workload) readLogs() ([]history.Event, error) {
	dir := filepath.Join(w.dir, "logs")
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var all []history.Event
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(dir, file.Name()))
		if err != nil {
			return nil, err
		}
		events, err := history.ParseLog(string(text))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file.Name(), err)
		}
		all = append(all, events...)
	}
	slices.SortStableFunc(all, func(a, b history.Event) int { return a.Time.Compare(b.Time) })
	return all, nil
}
