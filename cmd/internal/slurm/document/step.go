package document

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Steps is the body of a document of running steps.
func Steps(steps *spool.Records, view *record.View) Object {
	return Object{{"steps", Spooled(steps)}, {"last_update", Moment(view.Now)}}
}

// Step writes a running step.
func Step(r *record.Row) Object {
	step, spec := r.Step, r.Step.GetSpec()
	ask := spec.GetResources()
	cpus, tres := record.StepDevices(step)
	if cpus == 0 {
		cpus, tres = int(step.GetNumTasks()*max(1, ask.GetCpusPerTask())), ""
	}
	state := "RUNNING"
	if step.GetState() == apiv1.StepState_STEP_STATE_PREPARING {
		state = "PENDING"
	}
	limit := Infinite()
	if seconds := spec.GetTimeLimitS(); seconds != 0 && seconds != value.Unlimited {
		limit = Number((uint64(seconds) + 59) / 60)
	}
	index := Unset()
	if task := r.Job.GetStatus().GetArrayIndexes(); task != "" {
		var number uint32
		if _, err := fmt.Sscan(task, &number); err == nil {
			index = Number(number)
		}
	}
	start, ranS := record.At(step.GetStartTime()), r.StepUsed()
	gpus := func(count uint32) string {
		return strings.TrimPrefix(strings.Replace(record.GPUTres(count), "=", ":", 1), ",")
	}
	return Object{
		{"id", fmt.Sprintf("%d.%s", step.GetJobId(), record.StepName(step.GetId()))},
		{"name", record.StepTitle(step)},
		{"array", Object{{"job_id", r.Job.GetStatus().GetArrayJobId()}, {"task_id", index}}},
		{"cluster", r.View.Cluster},
		{"container", r.ContainerImages()},
		{"container_id", ""},
		{"cpu", Object{{"frequency", Object{{"min", Unset()}, {"max", Unset()}, {"governor", Unset()}}}}},
		{"network", ""},
		{"nodes", step.GetNodeList()},
		{"number_cpus", cpus},
		{"number_tasks", step.GetNumTasks()},
		{"partition", r.Job.GetStatus().GetPartition()},
		{"reserved_ports", ""},
		{"time_running", ranS},
		{"srun_host", spec.GetSubmitHost()},
		{"srun_pid", 0},
		{"start_time", Moment(start)},
		{"state", List(state)},
		{"submit_line", strings.Join(spec.GetArgs(), " ")},
		{"task", Object{{"distribution", cmp.Or(spec.GetTaskOptions().GetDistribution(), "block")}}},
		{"time_limit", limit},
		{"tres", Object{
			{"allocation", tres}, {"bind", spec.GetTaskOptions().GetGpuBind()}, {"frequency", ""},
			{"per", Object{
				{"step", gpus(ask.GetGpusTotal())}, {"node", gpus(ask.GetGpusPerNode())}, {"socket", ""}, {"task", gpus(ask.GetGpusPerTask())},
			}},
		}},
		{"user_id", r.Job.GetOwner().GetUid()},
	}
}
