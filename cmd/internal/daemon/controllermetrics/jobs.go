package controllermetrics

import (
	"cmp"
	"slices"
	"strconv"

	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxReportedJobs bounds the jobs with series of their own. Each has up to 23, besides those of its roles.
// These dominate the time and size of a scrape.
const maxReportedJobs = 250

// maxReportedRoles bounds the roles of one job that have series, which are three for each.
const maxReportedRoles = 8

var (
	omittedJobs    = metrics.Family{Name: "muster_unreported_running_jobs", Help: "Running jobs beyond the limit on per-job series."}
	clusterGoodput = metrics.Family{Name: "muster_goodput_ratio", Help: "Useful share of the device time of the reported running jobs."}
	clusterTime    = metrics.Family{Name: "muster_goodput_device_seconds", Help: "Device time of the reported running jobs, by phase."}

	jobInfo     = metrics.Family{Name: metrics.JobPrefix + "info", Help: "1, with the owner and partition of a running job."}
	jobGPUs     = metrics.Family{Name: metrics.JobPrefix + "gpus", Help: "GPUs allocated to the job."}
	jobNodes    = metrics.Family{Name: metrics.JobPrefix + "nodes", Help: "Nodes allocated to the job."}
	jobStart    = metrics.Family{Name: metrics.JobPrefix + "start_timestamp_seconds", Help: "When the job's present attempt started."}
	jobRestarts = metrics.Family{Name: metrics.JobPrefix + "restarts", Help: "How often the job was restarted."}
	jobGoodput  = metrics.Family{Name: metrics.JobPrefix + "goodput_ratio", Help: "Useful share of the job's time since its first placement."}
	jobTime     = metrics.Family{Name: metrics.JobPrefix + "phase_seconds", Help: "The job's time since its submission, by phase."}

	jobReplacements = metrics.Family{Name: metrics.JobPrefix + "replacements", Help: "Failed nodes that were replaced without a restart."}
	jobLocalResumes = metrics.Family{Name: metrics.JobPrefix + "local_resumes", Help: "Restarts from a local checkpoint."}
	jobVacantSlots  = metrics.Family{Name: metrics.JobPrefix + "vacant_slots", Help: "Nodes for which the job's replica groups wait."}
	jobStraggler    = metrics.Family{Name: metrics.JobPrefix + "straggler_excess_ratio", Help: "By how much the job's slowest node computes longer than its median node."}
	jobGPUsIdle     = metrics.Family{Name: metrics.JobPrefix + "gpus_idle_seconds", Help: "For how long all GPUs of a flagged job have been idle."}

	roleReady    = metrics.Family{Name: metrics.JobPrefix + "role_ready_replicas", Help: "Ready replicas of a role."}
	roleWanted   = metrics.Family{Name: metrics.JobPrefix + "role_wanted_replicas", Help: "Replicas that a role should have."}
	roleRestarts = metrics.Family{Name: metrics.JobPrefix + "role_restarts", Help: "Restarts of a role's replicas in the present attempt."}

	checkpointAge      = metrics.Family{Name: metrics.JobPrefix + "checkpoint_age_seconds", Help: "Age of the checkpoint that the job would resume from."}
	checkpointStep     = metrics.Family{Name: metrics.JobPrefix + "checkpoint_step", Help: "Training step of that checkpoint."}
	checkpointInterval = metrics.Family{Name: metrics.JobPrefix + "checkpoint_interval_seconds", Help: "Median time between the job's checkpoints."}
)

// largestJobs returns at most maxReportedJobs, by GPUs and then CPUs. Older jobs win ties, so that the choice is stable.
func largestJobs(running []runningJob) []runningJob {
	slices.SortFunc(running, func(a, b runningJob) int {
		return cmp.Or(cmp.Compare(b.gpus, a.gpus), cmp.Compare(b.cpus, a.cpus), cmp.Compare(a.id, b.id))
	})
	return running[:min(len(running), maxReportedJobs)]
}

func collectRunningJobs(batch *metrics.Batch, view *fsm.View, running []runningJob) {
	reported := largestJobs(running)
	batch.Gauge(omittedJobs, float64(len(running)-len(reported)))
	sum := &apiv1.JobGoodput{}
	for _, chosen := range reported {
		job, ledger := view.Job(chosen.id), view.Ledger(chosen.id)
		goodput := checkpoint.Goodput(job, slices.Collect(view.Attempts(job.Id)), ledger, batch.Now, 0)
		checkpoint.Add(sum, goodput)
		id := attribute.String("job_id", strconv.FormatUint(uint64(job.Id), 10))
		reportJob(batch, id, job, goodput)
		reportNodeChanges(batch, id, job, view.Attempt(job.Id, job.Status.Attempt), goodput)
		reportRoles(batch, id, view, job)
		reportCheckpoints(batch, id, checkpoint.Candidates(ledger, job.Spec.Checkpoint), goodput)
	}
	for _, phase := range phasesOf(sum.DeviceSeconds) {
		batch.Gauge(clusterTime, float64(phase.amount), attribute.String("phase", phase.name))
	}
	if len(reported) > 0 {
		batch.Gauge(clusterGoodput, float64(sum.EttrPpm)/1e6)
	}
}

func reportJob(batch *metrics.Batch, id attribute.KeyValue, job *apiv1.Job, goodput *apiv1.JobGoodput) {
	status := job.Status
	batch.Gauge(jobInfo, 1, id, attribute.String("user", job.Owner.GetUser()), attribute.String("account", job.Spec.Account),
		attribute.String("partition", status.Partition))
	batch.Gauge(jobGPUs, float64(status.NumGpus), id)
	batch.Gauge(jobNodes, float64(status.NumNodes), id)
	batch.Gauge(jobStart, float64(status.StartTime.GetSeconds()), id)
	batch.Gauge(jobRestarts, float64(status.Restarts), id)
	batch.Gauge(jobGoodput, float64(goodput.EttrPpm)/1e6, id)
	for _, phase := range phasesOf(goodput.Split) {
		batch.Gauge(jobTime, float64(phase.amount)/1000, id, attribute.String("phase", phase.name))
	}
}

// reportNodeChanges gives a job only the series that apply to it.
func reportNodeChanges(batch *metrics.Batch, id attribute.KeyValue, job *apiv1.Job, a *apiv1.Attempt, goodput *apiv1.JobGoodput) {
	if job.Spec.Recovery.GetGroupSize() > 0 || len(job.Spec.Roles) > 0 {
		batch.Gauge(jobReplacements, float64(goodput.Replacements), id)
		batch.Gauge(jobVacantSlots, float64(len(a.GetMembership().GetVacant())), id)
	}
	if job.Spec.Checkpoint.GetLocalDirMb() > 0 {
		batch.Gauge(jobLocalResumes, float64(goodput.LocalResumes), id)
	}
	if stragglers := job.Status.Observations.GetStragglers(); len(stragglers) > 0 {
		batch.Gauge(jobStraggler, float64(stragglers[0].ExcessPercent)/100, id, attribute.String("node", stragglers[0].Node))
	}
	if since := job.Status.Observations.GetGpusIdleSince(); since != nil {
		batch.Gauge(jobGPUsIdle, max(0, batch.Now.Sub(since.AsTime()).Seconds()), id)
	}
}

func reportRoles(batch *metrics.Batch, id attribute.KeyValue, view *fsm.View, job *apiv1.Job) {
	hasNoReplicas := func(role *apiv1.RoleStatus) bool { return len(role.Replicas) == 0 }
	roles := slices.DeleteFunc(rolestate.Describe(view, job), hasNoReplicas)
	for _, role := range roles[:min(len(roles), maxReportedRoles)] {
		name := attribute.String("role", role.Name)
		batch.Gauge(roleReady, float64(role.Ready), id, name)
		batch.Gauge(roleWanted, float64(role.Wanted), id, name)
		batch.Gauge(roleRestarts, float64(role.Restarts), id, name)
	}
}

func reportCheckpoints(batch *metrics.Batch, id attribute.KeyValue, candidates []*apiv1.Checkpoint, goodput *apiv1.JobGoodput) {
	if len(candidates) == 0 {
		return
	}
	best := checkpoint.Point(candidates[0])
	batch.Gauge(checkpointAge, max(0, batch.Now.Sub(best.SaveTime.AsTime()).Seconds()), id)
	batch.Gauge(checkpointStep, float64(best.Step), id)
	if goodput.SaveIntervalMs > 0 {
		batch.Gauge(checkpointInterval, float64(goodput.SaveIntervalMs)/1000, id)
	}
}

// phase is one part of a TimeSplit, in that split's unit.
type phase struct {
	name   string
	amount uint64
}

func phasesOf(split *apiv1.TimeSplit) []phase {
	return []phase{
		{"queued", split.GetQueuedMs()},
		{"preparing", split.GetPreparingMs()},
		{"loading", split.GetLoadingMs()},
		{"useful", split.GetUsefulMs()},
		{"recomputed", split.GetRecomputedMs()},
		{"detecting", split.GetDetectingMs()},
		{"deciding", split.GetDecidingMs()},
		{"replacing", split.GetReplacingMs()},
		{"idle", split.GetIdleMs()},
	}
}
