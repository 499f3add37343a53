package controllermetrics

import (
	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

var (
	jobsByState = metrics.Family{Name: "muster_jobs", Help: "Jobs that have not ended. Each array element counts."}
	pendingJobs = metrics.Family{Name: "muster_pending_jobs", Help: "Pending jobs by the reason that they wait for."}
	longestWait = metrics.Family{Name: "muster_queue_longest_wait_seconds", Help: "Longest time for which a pending job has been eligible to run."}
)

type jobState uint8

const (
	jobPending jobState = iota
	jobConfiguring
	jobRunning
	jobSuspended
	jobCompleting
	jobStates
)

var jobStateNames = [jobStates]string{"pending", "configuring", "running", "suspended", "completing"}

// partitionQueue counts the active jobs of one partition.
type partitionQueue struct {
	states  [jobStates]int
	reasons map[apiv1.WaitReason]int
	// eligibleSince is the earliest such time of a pending job, in Unix seconds.
	eligibleSince int64
}

// runningJob is what is needed to choose the jobs that get series of their own.
type runningJob struct {
	id, gpus, cpus uint32
}

// jobStateOf returns the state that squeue shows for an active job.
func jobStateOf(status *apiv1.JobStatus) jobState {
	switch {
	case status.Completing:
		return jobCompleting
	case status.State == apiv1.JobState_JOB_STATE_PENDING:
		return jobPending
	case status.State == apiv1.JobState_JOB_STATE_CONFIGURING:
		return jobConfiguring
	case suspension.Holds(status.Suspension):
		return jobSuspended
	}
	return jobRunning
}

// collectQueue counts the active jobs in one scan, and returns those that run.
func collectQueue(batch *metrics.Batch, view *fsm.View) []runningJob {
	newQueue := func() *partitionQueue {
		// Resources is always reported, so that an empty queue shows as 0 rather than as missing data.
		return &partitionQueue{
			eligibleSince: batch.Now.Unix(), reasons: map[apiv1.WaitReason]int{apiv1.WaitReason_WAIT_REASON_RESOURCES: 0},
		}
	}
	queues := map[string]*partitionQueue{}
	for _, partition := range view.Configuration().GetPartitions() {
		queues[partition.Name] = newQueue()
	}
	var running []runningJob
	for job := range view.ScanActiveJobs(0) {
		queue := queues[job.Status.Partition]
		if queue == nil { // the partition was deleted
			if queues[otherLabel] == nil {
				queues[otherLabel] = newQueue()
			}
			queue = queues[otherLabel]
		}
		state := jobStateOf(job.Status)
		queue.add(job, state)
		if state == jobRunning {
			running = append(running, runningJob{id: job.Id, gpus: job.Status.NumGpus, cpus: job.Status.NumCpus})
		}
	}
	for name, queue := range queues {
		queue.report(batch, attribute.String("partition", name))
	}
	return running
}

func (q *partitionQueue) add(job *apiv1.Job, jobIs jobState) {
	if jobIs != jobPending {
		q.states[jobIs]++
		return
	}
	elements := max(1, int(state.Elements(job).Count()))
	q.states[jobPending] += elements
	q.reasons[job.Status.Reason] += elements
	if eligible := job.Status.EligibleTime; eligible != nil && job.Status.Held == 0 {
		q.eligibleSince = min(q.eligibleSince, eligible.Seconds)
	}
}

func (q *partitionQueue) report(batch *metrics.Batch, partition attribute.KeyValue) {
	reportByState(batch, jobsByState, jobStateNames[:], q.states[:], partition)
	for reason, count := range q.reasons {
		batch.Gauge(pendingJobs, float64(count), partition, enumLabel("reason", reason.String(), "WAIT_REASON_"))
	}
	batch.Gauge(longestWait, float64(batch.Now.Unix()-q.eligibleSince), partition)
}
