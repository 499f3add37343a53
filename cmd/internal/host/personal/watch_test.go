package personal

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// queuedJob returns a pending job of two nodes that was submitted at the second of its id, and waits for others.
func queuedJob(id uint32, name string, after ...uint32) *apiv1.Job {
	job := &apiv1.Job{
		Id:     id,
		Spec:   &apiv1.JobSpec{Name: name, ScriptBlob: name, Resources: &apiv1.ResourceRequest{NodesMin: 2}},
		Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_PENDING, SubmitTime: &timestamppb.Timestamp{Seconds: int64(id)}},
	}
	for _, other := range after {
		job.Spec.Dependencies, job.Status.Dependency = append(job.Spec.Dependencies, &apiv1.Dependency{JobId: other}), "afterok"
	}
	return job
}

func restartedJob() *apiv1.Job {
	job := queuedJob(1, "train")
	job.Status.State, job.Status.Restarts, job.Status.StartTime = apiv1.JobState_JOB_STATE_RUNNING, 1, &timestamppb.Timestamp{Seconds: 10}
	return job
}

func TestOnlyFollowUpsThatARestartHasRepeatedAreCancelled(t *testing.T) {
	queue := []*apiv1.Job{
		queuedJob(2, "train", 1), queuedJob(3, "upload", 2), queuedJob(4, "once", 1), queuedJob(5, "evaluate"),
		queuedJob(11, "train", 1), queuedJob(12, "train", 1), queuedJob(13, "evaluate"),
	}
	if got := findRepeated(restartedJob(), queue); !slices.Equal(got, []uint32{2, 3}) {
		t.Errorf("cancelled %v", got)
	}
}

func TestOnlyASuccessorThatAnswersTheNoticeReplacesAJob(t *testing.T) {
	notice := &apiv1.Notice{Time: &timestamppb.Timestamp{Seconds: 20}}
	queue := []*apiv1.Job{queuedJob(2, "train"), queuedJob(21, "evaluate"), queuedJob(22, "train", 1), queuedJob(23, "train")}
	queue[3].Spec.Name, queue[3].Spec.Args = "slurm_script", []string{"2"} // As after `sbatch $0 2`.
	if got := findHeir(restartedJob(), notice, queue); got.GetId() != 23 {
		t.Errorf("the heir is %v", got)
	}
}

func TestAnAllocationEndsOnlyWhenItIsOfNoMoreUse(t *testing.T) {
	const goesOn = -1
	held := queuedJob(1, "train")
	held.Status.Held = 1
	tomorrow := queuedJob(2, "evaluate")
	tomorrow.Spec.BeginTime = timestamppb.New(time.Now().Add(24 * time.Hour))
	for name, c := range map[string]struct {
		job      *apiv1.Job
		removed  []string
		idle     time.Duration
		isSilent bool
		ended    *int
		want     int
	}{
		"a spare is left":       {job: queuedJob(1, "train"), removed: []string{"n2"}, idle: time.Minute, want: goesOn},
		"too few nodes":         {job: queuedJob(1, "train"), removed: []string{"n2", "n3"}, idle: time.Minute, want: 75},
		"held":                  {job: held, idle: time.Minute, want: goesOn},
		"held for too long":     {job: held, removed: []string{"n2", "n3"}, idle: 2 * time.Hour, want: 1},
		"a majority may return": {job: restartedJob(), removed: []string{"n2"}, isSilent: true, want: goesOn},
		"no majority":           {job: restartedJob(), removed: []string{"n2", "n3"}, isSilent: true, want: 75},
		"a follow-up":           {job: queuedJob(2, "evaluate"), ended: new(0), want: goesOn},
		"a late follow-up":      {job: tomorrow, ended: new(0), want: 0},
		"a failed dependency":   {job: queuedJob(2, "evaluate", 1), ended: new(3), want: 3},
	} {
		nodes := []string{"n1", "n2", "n3"}
		w := &watcher{
			coordinator: &coordinator{options: Options{Sbatch: []string{"train"}, MaxWait: time.Hour}, usable: nodes},
			queue:       []*apiv1.Job{c.job}, removed: c.removed, lastRan: time.Now().Add(-c.idle),
		}
		w.allocation.nodes, w.record.ExitCode = nodes, c.ended
		if got, isOver := w.judge(!c.isSilent, ""); isOver != (c.want != goesOn) || isOver && got != c.want {
			t.Errorf("%s: exit code %d, over: %v", name, got, isOver)
		}
	}
}

func TestEveryIdleStateIsExplainedWithinTwoMinutes(t *testing.T) {
	completing := restartedJob()
	completing.Status.Completing, completing.Status.Sentence = true, "waits for proof"
	for want, obstacle := range map[string]string{
		"":                describeObstacle([]*apiv1.Job{restartedJob(), queuedJob(2, "evaluate")}, nil, nil),
		"job 2":           describeObstacle([]*apiv1.Job{queuedJob(2, "evaluate")}, nil, nil),
		"waits for proof": describeObstacle([]*apiv1.Job{completing}, nil, nil),
		"do not answer":   describeObstacle([]*apiv1.Job{restartedJob()}, nil, context.DeadlineExceeded),
	} {
		var reporter idleReporter
		said := ""
		for second := range int64(120) {
			reporter.set(time.Unix(second, 0), obstacle)
			said += reporter.takeDue(time.Unix(second, 0))
		}
		if want == "" && said != "" || want != "" && strings.Count(said, want) != 2 {
			t.Errorf("wanted %q twice in %q", want, said)
		}
	}
}

func TestOnlyAllocationsWithoutProgressCountAsStalled(t *testing.T) {
	var run scriptRun
	for i, c := range []struct {
		now        progress
		hasRunLong bool
		want       int
	}{
		{progress{}, false, 1}, {progress{}, true, 0}, {progress{Began: 1}, true, 0}, {progress{Began: 1}, true, 1},
		{progress{Began: 1}, true, 2}, {progress{Began: 1, Saved: 100}, false, 0},
	} {
		if run.countStall(c.now, c.hasRunLong); run.Stalled != c.want {
			t.Errorf("after allocation %d, %d are stalled", i+1, run.Stalled)
		}
	}
}
