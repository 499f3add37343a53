package sacct

import (
	"cmp"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// object shortens the rows below.
type object = document.Object

// addJSON adds a record for each job with its steps, in the dialect of 24.11.
func addJSON(records *spool.Records, lines []*line) error {
	var jobs [][]*line
	for len(lines) > 0 {
		end := 1
		for end < len(lines) && lines[end].Step != nil && lines[end].Job == lines[0].Job {
			end++
		}
		jobs, lines = append(jobs, lines[:end]), lines[end:]
	}
	return spool.AddPage(records, jobs, func(key spool.Key, job []*line) spool.Key { return sortKey(key, job[0]) }, appendJob)
}

func appendJob(to []byte, lines []*line) ([]byte, error) {
	steps := []object{}
	for _, l := range lines {
		if l.Step != nil {
			steps = append(steps, stepObject(l))
		}
	}
	job := lines[0]
	if job.Step != nil { // only steps were asked for
		row := *job.Row
		row.Step = nil
		job = &line{Row: &row}
	}
	return document.Append(to, jobObject(job, steps))
}

// usedTimes are the members of "time" that jobs and steps share.
func usedTimes(l *line) object {
	split := func(ms uint64) object {
		return object{{Key: "seconds", Value: ms / 1000}, {Key: "microseconds", Value: ms % 1000 * 1000}}
	}
	return object{
		{Key: "elapsed", Value: l.elapsed()},
		{Key: "suspended", Value: int64(l.suspended().Seconds())},
		{Key: "system", Value: split(l.used.GetSystemMs())},
		{Key: "user", Value: split(l.used.GetUserMs())},
		{Key: "total", Value: split(l.used.GetSystemMs() + l.used.GetUserMs())},
	}
}

// stepTres writes what a step had and used. Slurm files CPU time (ms) and memory (bytes) under "requested", and what was written
// under "consumed".
func stepTres(l *line) object {
	none := []object{}
	most, mean, total := none, none, none
	if tasks := l.tasks(); tasks > 0 {
		ms, bytes := l.used.GetUserMs()+l.used.GetSystemMs(), l.used.GetTotalRssKb()*1024
		largest := append(document.Tres("mem", l.used.GetMaxRssKb()*1024),
			object{{Key: "task", Value: l.used.GetMaxRssRank()}, {Key: "node", Value: l.maxRSSNode()}}...)
		most = []object{largest}
		mean = []object{document.Tres("cpu", ms/tasks), document.Tres("mem", bytes/tasks)}
		total = []object{document.Tres("cpu", ms), document.Tres("mem", bytes)}
	}
	return object{
		{Key: "requested", Value: object{{Key: "max", Value: most}, {Key: "min", Value: none}, {Key: "average", Value: mean}, {Key: "total", Value: total}}},
		{Key: "consumed", Value: object{{Key: "max", Value: none}, {Key: "min", Value: none}, {Key: "average", Value: none}, {Key: "total", Value: none}}},
		{Key: "allocated", Value: document.TresList(l.allocTres())},
	}
}

// unixSeconds is the form of a job's times, which unlike those of a step are plain numbers; 0 is not set.
func unixSeconds(at time.Time) int64 { return max(0, at.Unix()) }

func exitOf(l *line) object {
	code, signal := l.exit()
	running := l.Step == nil && !value.Ended(l.Job.GetStatus().GetState())
	return document.Exit(code, signal, running)
}

func stepObject(l *line) object {
	hosts := document.List()
	if names, err := notation.Expand(l.Step.GetNodeList()); err == nil {
		hosts = append(hosts, names...)
	}
	return object{
		{Key: "time", Value: append(usedTimes(l), object{{Key: "start", Value: document.Moment(l.start())}, {Key: "end", Value: document.Moment(l.end())}}...)},
		{Key: "pid", Value: ""},
		{Key: "kill_request_user", Value: ""},
		{Key: "CPU", Value: object{
			{Key: "requested_frequency", Value: object{{Key: "min", Value: document.Unset()}, {Key: "max", Value: document.Unset()}}},
			{Key: "governor", Value: "0"},
		}},
		{Key: "statistics", Value: object{
			{Key: "CPU", Value: object{{Key: "actual_frequency", Value: 0}}},
			{Key: "energy", Value: object{{Key: "consumed", Value: document.Unset()}}},
		}},
		{Key: "task", Value: object{{Key: "distribution", Value: cmp.Or(l.distribution(), "Unknown")}}},
		{Key: "tres", Value: stepTres(l)},
		{Key: "exit_code", Value: exitOf(l)},
		{Key: "nodes", Value: object{{Key: "count", Value: l.nodes()}, {Key: "range", Value: l.Step.GetNodeList()}, {Key: "list", Value: hosts}}},
		{Key: "tasks", Value: object{{Key: "count", Value: l.Step.GetNumTasks()}}},
		{Key: "state", Value: document.List(l.state())},
		{Key: "step", Value: object{{Key: "id", Value: l.id()}, {Key: "name", Value: l.title()}}},
	}
}

func jobObject(l *line, steps []object) object {
	spec, status := l.Job.GetSpec(), l.Job.GetStatus()
	ask := spec.GetResources()
	limit := document.Infinite()
	if seconds, ok := l.LimitSeconds(); ok {
		limit = document.Number(seconds / 60)
	}
	state := value.StateOf(&apiv1.JobStatus{State: status.GetState(), Suspension: status.GetSuspension()}).Word
	killer := ""
	if status.GetState() == apiv1.JobState_JOB_STATE_CANCELLED {
		killer = l.View.Names.UserName(status.GetCancelledBy())
	}
	if l.attempt != nil {
		state = l.state()
	}
	task, tasks := document.Task(l.Row)
	offset := document.Unset()
	if l.HetID() != 0 {
		offset = document.Number(l.Offset)
	}
	throttle := object{{Key: "max", Value: object{{Key: "running", Value: object{{Key: "tasks", Value: spec.GetArrayThrottle()}}}}}}
	times := append(usedTimes(l), object{
		{Key: "start", Value: unixSeconds(l.start())},
		{Key: "end", Value: unixSeconds(l.end())},
		{Key: "eligible", Value: status.GetEligibleTime().GetSeconds()},
		{Key: "submission", Value: status.GetSubmitTime().GetSeconds()},
		{Key: "limit", Value: limit},
		{Key: "planned", Value: document.Number(l.planned())},
	}...)
	return object{
		{Key: "account", Value: spec.GetAccount()},
		{Key: "comment", Value: object{
			{Key: "administrator", Value: spec.GetAdminComment()}, {Key: "job", Value: spec.GetComment()}, {Key: "system", Value: ""},
		}},
		{Key: "allocation_nodes", Value: status.GetNumNodes()},
		{Key: "array", Value: object{
			{Key: "job_id", Value: status.GetArrayJobId()}, {Key: "limits", Value: throttle}, {Key: "task_id", Value: task}, {Key: "task", Value: tasks},
		}},
		{Key: "association", Value: object{
			{Key: "account", Value: spec.GetAccount()}, {Key: "cluster", Value: l.View.Cluster}, {Key: "partition", Value: ""},
			{Key: "user", Value: l.User()}, {Key: "id", Value: 0},
		}},
		{Key: "block", Value: ""},
		{Key: "container", Value: l.ContainerImages()},
		{Key: "extra", Value: spec.GetExtra()},
		{Key: "failed_node", Value: l.failedNode()},
		{Key: "flags", Value: document.List()},
		{Key: "hold", Value: status.GetHeld() != 0},
		{Key: "mcs", Value: object{{Key: "label", Value: ""}}},
		{Key: "qosreq", Value: spec.GetQos()},
		{Key: "script", Value: ""},
		{Key: "used_gres", Value: ""},
		{Key: "tres", Value: object{{Key: "allocated", Value: document.TresList(l.AllocTres())}, {Key: "requested", Value: document.TresList(l.ReqTres())}}},
		{Key: "constraints", Value: l.Features()},
		{Key: "het", Value: object{{Key: "job_id", Value: l.HetID()}, {Key: "job_offset", Value: offset}}},
		{Key: "licenses", Value: l.Licenses()},
		{Key: "reservation", Value: object{{Key: "id", Value: 0}, {Key: "name", Value: l.reservation()}}},
		{Key: "cluster", Value: l.View.Cluster},
		{Key: "derived_exit_code", Value: document.Exit(status.GetDerivedExitCode(), status.GetDerivedExitSignal(), !value.Ended(status.GetState()))},
		{Key: "time", Value: times},
		{Key: "exit_code", Value: exitOf(l)},
		{Key: "group", Value: l.Group()},
		{Key: "job_id", Value: l.Job.GetId()},
		{Key: "name", Value: spec.GetName()},
		{Key: "nodes", Value: l.hosts()},
		{Key: "partition", Value: l.PartitionName()},
		{Key: "priority", Value: document.Number(l.Priority())},
		{Key: "qos", Value: cmp.Or(spec.GetQos(), record.NormalQos)},
		{Key: "required", Value: object{
			{Key: "CPUs", Value: l.CPUs()}, {Key: "memory_per_cpu", Value: document.Counted(ask.GetMemoryPerCpuMb())},
			{Key: "memory_per_node", Value: document.Counted(ask.GetMemoryPerNodeMb())},
		}},
		{Key: "kill_request_user", Value: killer},
		{Key: "restart_cnt", Value: status.GetRestarts()},
		{Key: "state", Value: object{{Key: "current", Value: document.List(state)}, {Key: "reason", Value: l.Reason()}}},
		{Key: "steps", Value: steps},
		{Key: "submit_line", Value: l.Command()},
		{Key: "stdout", Value: l.Stdout()},
		{Key: "stderr", Value: l.Stderr()},
		{Key: "stdin", Value: l.Stdin()},
		{Key: "stdout_expanded", Value: l.Stdout()},
		{Key: "stderr_expanded", Value: l.Stderr()},
		{Key: "stdin_expanded", Value: l.Stdin()},
		{Key: "user", Value: l.User()},
		{Key: "wckey", Value: object{{Key: "wckey", Value: spec.GetWckey()}, {Key: "flags", Value: document.List()}}},
		{Key: "working_directory", Value: spec.GetWorkDir()},
	}
}
