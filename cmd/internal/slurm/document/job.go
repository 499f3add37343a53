package document

import (
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Jobs is the body of a document of jobs.
func Jobs(jobs *spool.Records, now time.Time) Object {
	return Object{{"jobs", Spooled(jobs)}, {"last_backfill", Moment(time.Time{})}, {"last_update", Moment(now)}}
}

// Exit writes how something ended.
func Exit(code, signal uint32, pending bool) Object {
	status, ended := "SUCCESS", Unset()
	name := ""
	switch {
	case pending:
		status = "PENDING"
	case signal != 0:
		status, ended, name = "SIGNALED", Number(signal), value.SignalWord(int(signal))
	case code != 0:
		status = "ERROR"
	}
	returned := Number(code)
	if pending {
		returned = Unset()
	}
	return Object{
		{"status", List(status)},
		{"return_code", returned},
		{"signal", Object{{"id", ended}, {"name", name}}},
	}
}

// States writes a job's state: the base state, and COMPLETING beside it.
func States(status *apiv1.JobStatus) []string {
	base := value.StateOf(&apiv1.JobStatus{State: value.BaseState(status)})
	if shown := value.StateOf(status); shown != base && shown != value.Suspended {
		return List(base.Word, shown.Word)
	}
	return List(value.StateOf(status).Word)
}

// Job writes one job; shares are its parts on nodes if they are known.
func Job(r *record.Row, shares []*apiv1.NodeShare) Object {
	o := append(identity(r), timing(r)...)
	o = append(o, asked(r, shares)...)
	if r.Pending() {
		return append(o, Pair{"job_resources", nil})
	}
	return append(o, Pair{"job_resources", allocation(r, shares)})
}

func identity(r *record.Row) Object {
	spec, status := r.Job.GetSpec(), r.Job.GetStatus()
	host := ""
	if spec.GetKind() == apiv1.JobKind_JOB_KIND_BATCH && !r.Pending() {
		host = r.FirstHost()
	}
	active := !value.Ended(status.GetState())
	task, tasks := Task(r)
	return Object{
		{"account", spec.GetAccount()},
		{"admin_comment", spec.GetAdminComment()},
		{"allocating_node", spec.GetSubmitHost()},
		{"array_job_id", Number(status.GetArrayJobId())},
		{"array_task_id", task},
		{"array_max_tasks", Number(spec.GetArrayThrottle())},
		{"array_task_string", tasks},
		{"association_id", 0},
		{"batch_features", spec.GetResources().GetBatchConstraint()},
		{"batch_flag", spec.GetKind() == apiv1.JobKind_JOB_KIND_BATCH},
		{"batch_host", host},
		{"flags", List()},
		{"burst_buffer", ""},
		{"burst_buffer_state", ""},
		{"cluster", r.View.Cluster},
		{"cluster_features", ""},
		{"command", r.Command()},
		{"comment", spec.GetComment()},
		{"container", r.ContainerImages()},
		{"container_id", ""},
		{"cron", ""},
		{"dependency", r.Dependency()},
		{"derived_exit_code", Exit(status.GetDerivedExitCode(), status.GetDerivedExitSignal(), active)},
		{"exit_code", Exit(status.GetExitCode(), status.GetExitSignal(), active)},
		{"extra", spec.GetExtra()},
		{"failed_node", status.GetFailedNode()},
		{"group_id", r.Job.GetOwner().GetGid()},
		{"group_name", r.Group()},
		{"het_job_id", Number(r.HetID())},
		{"het_job_id_set", r.HetIDSet()},
		{"het_job_offset", Number(r.Offset)},
		{"job_id", r.Job.GetId()},
		{"job_state", States(status)},
		{"mail_type", mailTypes(r.Job.GetSpec().GetMailTypes())},
		{"mail_user", r.MailUser()},
		{"name", spec.GetName()},
		{"partition", r.PartitionName()},
		{"qos", r.Qos()},
		{"hold", status.GetHeld() != 0},
		{"priority", Number(r.Priority())},
		{"nice", spec.GetNice()},
		{"priority_by_partition", []Object{}},
		{"power", Object{{"flags", List()}}},
		{"selinux_context", ""},
		{"reboot", false},
		{"requeue", spec.GetRequeue()},
		{"restart_cnt", status.GetRestarts()},
		{"resv_name", r.Reservation()},
		{"state_description", status.GetSentence()},
		{"state_reason", r.Reason()},
		{"standard_error", r.Stderr()},
		{"standard_input", r.Stdin()},
		{"standard_output", r.Stdout()},
		{"system_comment", ""},
		{"user_id", r.Job.GetOwner().GetUid()},
		{"user_name", r.User()},
		{"wckey", spec.GetWckey()},
		{"current_working_directory", spec.GetWorkDir()},
	}
}

func timing(r *record.Row) Object {
	status := r.Job.GetStatus()
	since, ranS := r.SuspendedSince()
	limit := Infinite()
	if seconds, ok := r.LimitSeconds(); ok {
		limit = Number(seconds / 60)
	}
	return Object{
		{"accrue_time", Moment(record.At(status.GetEligibleTime()))},
		{"deadline", Moment(record.At(r.Job.GetSpec().GetDeadline()))},
		{"delay_boot", Number(0)},
		{"eligible_time", Moment(record.At(status.GetEligibleTime()))},
		{"end_time", Moment(r.End())},
		{"last_sched_evaluation", Number(0)},
		{"preempt_time", Moment(r.Preempted())},
		{"preemptable_time", Moment(r.Preemptable())},
		{"pre_sus_time", Number(ranS)},
		{"resize_time", Moment(record.At(status.GetNodeChange().GetTime()))},
		{"start_time", Moment(r.Start())},
		{"submit_time", Moment(record.At(status.GetSubmitTime()))},
		{"suspend_time", Moment(since)},
		{"time_limit", limit},
		{"time_minimum", Number(r.Job.GetSpec().GetTimeMinS() / 60)},
	}
}

func asked(r *record.Row, shares []*apiv1.NodeShare) Object {
	ask := r.Job.GetSpec().GetResources()
	memory := Counted(ask.GetMemoryPerNodeMb())
	if ask.GetMemoryAll() {
		memory = Number(0)
	}
	shared := List()
	if ask.GetExclusive() {
		shared = List("none")
	} else if ask.GetExclusiveUser() {
		shared = List("user")
	} else if ask.GetOversubscribe() {
		shared = List("oversubscribe")
	}
	return Object{
		{"contiguous", ask.GetContiguous()},
		{"core_spec", 0},
		{"thread_spec", 32766},
		{"cores_per_socket", Unset()},
		{"billable_tres", Counted(r.CPUs())},
		{"cpus_per_task", Counted(ask.GetCpusPerTask())},
		{"cpu_frequency_minimum", Unset()},
		{"cpu_frequency_maximum", Unset()},
		{"cpu_frequency_governor", Unset()},
		{"cpus_per_tres", r.CPUsPerTres()},
		{"cpus", Number(r.CPUs())},
		{"node_count", Number(r.Nodes())},
		{"tasks", Number(r.Tasks())},
		{"excluded_nodes", notation.Fold(ask.GetExclude())},
		{"required_nodes", notation.Fold(ask.GetNodeList())},
		{"features", r.Features()},
		{"prefer", r.Prefer()},
		{"federation_origin", ""},
		{"federation_siblings_active", ""},
		{"federation_siblings_viable", ""},
		{"gres_detail", gresDetail(r, shares)},
		{"job_size_str", List()},
		{"licenses", r.Licenses()},
		{"max_cpus", Number(0)},
		{"max_nodes", Number(ask.GetNodesMax())},
		{"mcs_label", ""},
		{"memory_per_tres", r.MemoryPerTres()},
		{"memory_per_cpu", Counted(ask.GetMemoryPerCpuMb())},
		{"memory_per_node", memory},
		{"minimum_cpus_per_node", Number(r.MinCPUs())},
		{"minimum_tmp_disk_per_node", Number(r.Job.GetSpec().GetResources().GetTmpDiskMb())},
		{"network", ""},
		{"nodes", r.NodeList()},
		{"profile", List("NOT_SET")},
		{"required_switches", ask.GetSwitches()},
		{"scheduled_nodes", r.PlannedNodes()},
		{"shared", shared},
		{"sockets_per_board", 0},
		{"sockets_per_node", Unset()},
		{"tasks_per_board", Number(0)},
		{"tasks_per_core", Infinite()},
		{"tasks_per_node", Number(ask.GetNtasksPerNode())},
		{"tasks_per_socket", Infinite()},
		{"tasks_per_tres", Counted(ask.GetNtasksPerGpu())},
		{"threads_per_core", Counted(r.ThreadsPerCore())},
		{"tres_bind", gpuBinding(r)},
		{"tres_freq", ""},
		{"tres_per_job", r.TresPerJob()},
		{"tres_per_node", r.TresPerNode()},
		{"tres_per_socket", ""},
		{"tres_per_task", r.TresPerTask()},
		{"tres_req_str", r.ReqTres()},
		{"tres_alloc_str", r.AllocTres()},
		{"maximum_switch_wait_time", r.SwitchWait()},
	}
}

func gpuBinding(r *record.Row) string {
	if binding := r.Job.GetSpec().GetTaskOptions().GetGpuBind(); binding != "" {
		return "gres/gpu:" + binding
	}
	return ""
}

func allocation(r *record.Row, shares []*apiv1.NodeShare) Object {
	nodes, uses := []Object{}, r.StepUses()
	if len(shares) == 0 { // A listing has only the job's totals: each node gets the mean.
		hosts, _ := notation.Expand(r.NodeList()) // the controllers wrote the list
		for i, host := range hosts {
			nodes = append(nodes, allocatedNode(i, host, int(r.CPUs())/len(hosts), r.Job.GetStatus().GetMemoryMb()/uint64(len(hosts)), uses[host]))
		}
	}
	for i, share := range shares {
		node := allocatedNode(i, share.GetNode(), Count(share.GetCpus()), share.GetMemoryMb(), uses[share.GetNode()])
		nodes = append(nodes, append(node, Pair{"gres", Gres(share)}, Pair{"cpu_ids", share.GetCpus()}))
	}
	return Object{
		{"select_type", List("CPU", "MEMORY")},
		{"nodes", Object{
			{"count", r.Nodes()}, {"select_type", List("AVAILABLE")}, {"list", r.NodeList()},
			{"whole", r.Job.GetSpec().GetResources().GetExclusive()}, {"allocation", nodes},
		}},
		{"cpus", r.CPUs()},
		{"threads_per_core", Counted(r.ThreadsPerCore())},
	}
}

func allocatedNode(index int, name string, cpus int, memoryMB uint64, used record.StepUse) Object {
	return Object{
		{"index", index},
		{"name", name},
		{"cpus", Object{{"count", cpus}, {"used", used.CPUs}}},
		{"memory", Object{{"used", used.MemoryMB}, {"allocated", memoryMB}}},
		{"sockets", []Object{}},
	}
}

// Task is the index of the row's one element, or else the list of its elements.
func Task(r *record.Row) (index Object, list string) {
	if set := r.Elements(); r.Task() == set.String() && set.Count() == 1 {
		return Number(set.First()), ""
	}
	return Unset(), r.Task()
}

// gresDetail is the GPUs that the job has, node by node.
func gresDetail(r *record.Row, shares []*apiv1.NodeShare) []string {
	list := List()
	if !r.Pending() && r.Job.GetStatus().GetNumGpus() > 0 {
		for _, share := range shares {
			list = append(list, Gres(share))
		}
	}
	return list
}
