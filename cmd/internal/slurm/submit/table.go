package submit

import (
	"sync"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// table returns all rows, in the order of the help and of the setters. It is built on first use, so that squeue and the other
// commands in the same binary do not pay for it.
var table = sync.OnceValue(func() []*row {
	var rows []*row
	for _, s := range append(sections(), section{rows: unsupportedRows()}) {
		for i := range s.rows {
			rows = append(rows, &s.rows[i])
		}
	}
	return rows
})

// section is a part of the table, and of docs/reference/job-options.md.
type section struct {
	title string
	rows  []row
}

func sections() []section {
	return []section{
		{"Job", jobRows()},
		{"Time and order", schedulingRows()},
		{"Nodes, tasks and CPUs", sizeRows()},
		{"Memory and GPUs", deviceRows()},
		{"Placement", placementRows()},
		{"Task launch", launchRows()},
		{"Containers", containerRows()},
		{"Input and output", streamRows()},
		{"Failures", failureRows()},
		{"Recovery and checkpoints", append(recoveryRows(), evaluationRows()...)},
		{"Roles and services", roleRows()},
		{"Mail", mailRows()},
		{"The command itself", commandRows()},
		{"Ignored with a warning", adviceRows()},
	}
}

// Groups of options that replace each other.
const (
	memoryGroup  = "memory"
	threadGroup  = "threads"
	gpuBindGroup = "gpu-bind"
)

func jobRows() []row {
	text := dialects(shortText, verbatim) // the controller enforces the limit for the muster commands
	return []row{
		{name: "job-name", short: 'J', meta: "NAME", commands: allCommands, scope: perComponent, env: "*_JOB_NAME", freeText: true,
			help: "job name (default: the script's or program's name)", example: "train", muster: variant{name: "name"},
			set: store(text, func(j *job, name string) { j.Name = name })},
		{name: "comment", meta: "TEXT", commands: allCommands, freeText: true,
			help: "free text stored with the job", example: "baseline",
			set: store(text, func(j *job, comment string) { j.Comment = comment })},
		{name: "extra", meta: "TEXT", commands: slurmCommands, scope: firstComponentWins | perStepPart, env: "*_EXTRA", freeText: true,
			help: "further text stored with the job", example: "sweep=3",
			set: store(text, func(j *job, extra string) { j.Extra = extra })},
		{name: "account", short: 'A', meta: "NAME", commands: allCommands, env: "*_ACCOUNT",
			help: "account to charge", example: "research",
			set: store(dialects(lowerCase, verbatim), func(j *job, name string) { j.Account = name })},
		{name: "qos", short: 'q', meta: "NAME", commands: allCommands, env: "*_QOS",
			help: "QOS of the job", example: "high",
			set: store(dialects(lowerCase, verbatim), func(j *job, name string) { j.Qos = name })},
		{name: "wckey", meta: "KEY", commands: allCommands, env: "*_WCKEY",
			help: "workload characterization key; only stored and shown", example: "vision",
			set: store(verbatim, func(j *job, key string) { j.Wckey = key })},
		{name: "partition", short: 'p', meta: "NAMES", commands: allCommands, scope: perComponent, env: "*_PARTITION",
			help: "partitions in order of preference (default: the cluster's default)", example: "gpu,main",
			set: store(commaList, func(j *job, names []string) { j.Partitions = names })},
		{name: "reservation", meta: "NAMES", commands: allCommands, env: "*_RESERVATION",
			help: "run in this advance reservation, or in the first of several with capacity", example: "course",
			set: store(verbatim, func(j *job, names string) { j.Reservation = names })},
		{name: "chdir", short: 'D', meta: "DIR", commands: allCommands, env: "SLURM_WORKING_DIR", srunEnv: "SLURM_REMOTE_CWD",
			help: "working directory (default: the current one)", example: "/scratch",
			set: store(directory, func(j *job, dir string) { j.WorkDir = Absolute(j.caller.Dir, dir) })},
		{name: "workdir", meta: "DIR", aliasOf: "chdir", commands: Sbatch, example: "/scratch"},
		{name: "export", meta: "ALL|NONE|NAMES", commands: Sbatch | musterCommands, env: "SBATCH_EXPORT",
			help: "environment variables to pass to the job (default: ALL)"},
		{name: "export", meta: "ALL|NONE|NAMES", commands: Srun, env: "SLURM_EXPORT_ENV", srunEnv: "SRUN_EXPORT_ENV",
			help: "environment variables to pass to the tasks (default: ALL)"},
		{name: "export-file", meta: "FILE|FD", commands: Sbatch,
			help: "pass the variables in this file, NAME=VALUE separated by zero bytes, instead of the caller's"},
		{name: "get-user-env", meta: "SECONDS", optional: true, commands: Sbatch, env: "SBATCH_GET_USER_ENV",
			help: "also pass the variables of a login shell on this host, which has SECONDS (30) to start; exported variables override them"},
		{name: "get-user-env", optional: true, commands: Salloc,
			help: "load the login environment", harmless: "the command gets the environment of salloc"},
		{name: "wrap", meta: "COMMAND", commands: batchCommands, scope: anyComponent,
			help: "run this shell command instead of a script"},
	}
}

func schedulingRows() []row {
	return []row{
		{name: "time", short: 't', meta: "TIME", commands: allCommands, scope: perComponent | defaultsFirst, env: "*_TIMELIMIT",
			help: "time limit: minutes, H:M:S or D-H:M:S, rounded up to minutes; 0 is unlimited", example: "1:30:00",
			muster: variant{help: "time limit: minutes, H:M:S, D-H:M:S or unlimited; 0 is the partition's default"},
			set:    store(dialects(plain(value.TimeLimit), plain(value.Seconds)), func(j *job, s uint32) { j.TimeLimitS = s })},
		{name: "time-min", meta: "TIME", commands: allCommands, scope: firstComponentWins | perStepPart, env: "*_TIME_MIN",
			help: "lower the time limit down to this if the job can then start sooner", example: "30",
			set: store(dialects(plain(value.TimeLimit), plain(value.Seconds)), assignTimeMin)},
		{name: "begin", short: 'b', meta: "TIME", commands: allCommands,
			help: "earliest start: 16:00, now+1hour, 2030-12-01T08:00", example: "2030-12-01T08:00",
			muster: variant{help: "earliest start: +1h30m, 16:00, now+1hour, 2030-12-01T08:00"},
			set:    store(dialects(slurmFutureTime, musterTime), func(j *job, at *timestamppb.Timestamp) { j.BeginTime = at })},
		{name: "deadline", meta: "TIME", commands: allCommands,
			help: "remove the job if it cannot finish by this time (formats as for --begin)", example: "2030-12-01T08:00",
			set: store(dialects(slurmTime, musterTime), func(j *job, at *timestamppb.Timestamp) { j.Deadline = at })},
		{name: "dependency", short: 'd', meta: "TYPE:JOB[:JOB...],...", commands: allCommands, env: "*_DEPENDENCY",
			help: "wait for other jobs: after, afterany, afterok, afternotok, aftercorr, afterready, aftereval, singleton; ? instead of a comma means any", example: "afterok:17",
			set: setDependency},
		{name: "kill-on-invalid-dep", meta: "yes|no", commands: Sbatch | musterCommands, env: "SBATCH_KILL_INVALID_DEP",
			help: "cancel the job if its dependencies can never be satisfied", example: "yes",
			set: store(keyword(map[string]bool{"yes": true, "no": false}), func(j *job, kill bool) { j.KillOnInvalidDependency = kill })},
		{name: "array", short: 'a', meta: "INDEXES[%N]", commands: batchCommands, env: "SBATCH_ARRAY_INX",
			help: "job array with these indexes (0-15:4,20), at most N running at a time", example: "0-15%4",
			set: setArray},
		{name: "hold", short: 'H', commands: allCommands,
			help: "submit held; release with scontrol release", muster: variant{help: "submit held; release with muster release"},
			set: enable(func(j *job) { j.Hold = true })},
		{name: "priority", meta: "N", commands: allCommands,
			help: "explicit priority (operators only); 0 holds the job", example: "1000",
			muster: variant{help: "explicit priority (operators only); 0 is the computed priority"},
			set:    store(dialects(slurmPriority, plain(Unsigned)), func(j *job, n uint32) { j.Priority = n })},
		{name: "nice", meta: "N", optional: true, implied: "100", commands: allCommands,
			help: "lower the priority by N (100 without a value)", example: "10", muster: variant{help: "lower the priority by N"},
			set: store(dialects(slurmNice, signed), func(j *job, n int32) { j.Nice = n })},
		{name: "signal", meta: "[R][B:]SIGNAL[@SECONDS]", commands: allCommands, env: "*_SIGNAL",
			help: "signal the steps this long (60 s) before the time limit; B: signals only the batch shell; R: may borrow nodes of reservations with MaxStartDelay", example: "USR1@120",
			set: store(warnSignal, func(j *job, w *apiv1.WarnSignal) { j.WarnSignal = w })},
		{name: "grace", meta: "SECONDS", commands: musterCommands,
			help: "time between SIGTERM and SIGKILL (default: the cluster's)", example: "60",
			set: store(plain(Unsigned), func(j *job, s uint32) { j.KillGraceS = s })},
	}
}

func sizeRows() []row {
	count := dialects(atLeast(1), plain(Unsigned)) // the muster commands read 0 as the default
	return []row{
		{name: "nodes", short: 'N', meta: "MIN[-MAX]", commands: allCommands, scope: sizing, env: "SLURM_NNODES",
			help: "number of nodes, or a range", example: "2-4",
			set: store(dialects(nodeCount, positiveNodeCount), func(j *job, n nodeRange) { j.Resources.NodesMin, j.Resources.NodesMax = n.min, n.max })},
		{name: "ntasks", short: 'n', meta: "N", commands: allCommands, scope: sizing, env: "SLURM_NTASKS",
			help: "number of tasks (default: one per node)", example: "8", muster: variant{name: "tasks"},
			set: store(count, func(j *job, n uint32) { j.Resources.Ntasks = n })},
		{name: "ntasks-per-node", meta: "N", commands: allCommands, scope: sizing, env: "SLURM_NTASKS_PER_NODE",
			help: "tasks per node", example: "8", muster: variant{name: "tasks-per-node"},
			set: store(count, func(j *job, n uint32) { j.Resources.NtasksPerNode = n })},
		{name: "tasks-per-node", meta: "N", aliasOf: "ntasks-per-node", commands: slurmCommands},
		{name: "ntasks-per-gpu", meta: "N", commands: allCommands, scope: sizing, env: "*_NTASKS_PER_GPU", passedToSteps: Sbatch | Salloc,
			help: "tasks per GPU", example: "2", muster: variant{name: "tasks-per-gpu"},
			set: store(count, func(j *job, n uint32) { j.Resources.NtasksPerGpu = n })},
		{name: "cpus-per-task", short: 'c', meta: "N", commands: allCommands, scope: sizing, env: "SLURM_CPUS_PER_TASK",
			help: "CPUs per task (default: 1)", example: "4",
			set: store(count, func(j *job, n uint32) { j.Resources.CpusPerTask = n })},
		{name: "cpus-per-gpu", meta: "N", commands: allCommands, scope: sizing, env: "*_CPUS_PER_GPU", passedToSteps: Sbatch | Salloc,
			help: "CPUs per GPU", example: "12",
			set: store(count, func(j *job, n uint32) { j.Resources.CpusPerGpu = n })},
		{name: "mincpus", meta: "N", commands: allCommands, scope: sizing,
			help: "minimum CPUs on each node, whatever its tasks need", example: "16", muster: variant{name: "min-cpus"},
			set: store(atLeast(0), func(j *job, n uint32) { j.Resources.MinCpusPerNode = n })},
		{name: "use-min-nodes", commands: slurmCommands, scope: sizing, env: "*_USE_MIN_NODES",
			help: "take the low end of a node range, or as few nodes as the tasks or GPUs need",
			set:  enable(func(j *job) { j.usesMinNodes = true })},
		{name: "threads-per-core", meta: "1", commands: allCommands, scope: sizing, group: threadGroup, env: "*_THREADS_PER_CORE",
			help: "count each requested CPU as a core, and use one thread of it", example: "1",
			set: store(oneThreadPerCore, func(j *job, one bool) { j.Resources.OneThreadPerCore = one })},
		{name: "one-thread-per-core", aliasOf: "threads-per-core", implied: "1", commands: musterCommands,
			help: "same as --threads-per-core=1"},
		// --hint follows --threads-per-core and overrides it: that may come from a variable of the enclosing job.
		{name: "hint", meta: "[no]multithread|compute_bound", commands: allCommands, scope: sizing, group: threadGroup, env: "*_HINT", sharedEnv: true,
			help: "nomultithread and compute_bound are the same as --threads-per-core=1", example: "nomultithread",
			set: store(threadHint, func(j *job, one bool) { j.Resources.OneThreadPerCore = one })},
		{name: "exclusive", optional: true, commands: allCommands, scope: sizing, env: "*_EXCLUSIVE",
			help: "allocate whole nodes; with =user, share nodes only with your other such jobs", muster: variant{boolean: true, help: "allocate whole nodes"},
			set: setExclusive},
		{name: "overcommit", short: 'O', commands: allCommands, scope: sizing, env: "*_OVERCOMMIT", passedToSteps: Sbatch | Salloc,
			help: "allow more tasks than CPUs on a node",
			set:  enable(func(j *job) { j.Resources.Overcommit = true })},
		{name: "oversubscribe", short: 's', commands: slurmCommands, scope: perComponent,
			help: "only stored and shown: no partition oversubscribes",
			set:  enable(func(j *job) { j.Resources.Oversubscribe = true })},
		{name: "exact", commands: Srun, scope: perStepPart, env: "SLURM_EXACT",
			help: "give the step only the CPUs it requests, so that other steps can run beside it",
			set:  enable(func(j *job) { j.Resources.Exact = true })},
		{name: "overlap", commands: Srun, scope: perStepPart, env: "SLURM_OVERLAP",
			help: "share CPUs, GPUs and memory with the job's other steps",
			set:  enable(func(j *job) { j.Resources.Overlap = true })},
		{name: "external-launcher", commands: Srun, scope: perStepPart, env: "SLURM_EXTERNAL_LAUNCHER",
			help: "for the daemons of mpirun: give the step all the job's resources on its nodes, shared and unbound"},
	}
}

func deviceRows() []row {
	memory := dialects(plain(value.MemoryMB), plain(value.LenientMemoryMB))
	gpus := dialects(slurmGPUs, numberOrCountedGPUs)
	return []row{
		{name: "mem", meta: "SIZE", commands: allCommands, scope: sizing, group: memoryGroup, env: "*_MEM_PER_NODE",
			help: "memory per node (512M, 16G); 0 is all of it", example: "64G",
			muster: variant{name: "memory", help: "memory per node (512M, 16G); 0 or all is all of it"},
			set:    store(dialects(memoryOrZeroForAll, memoryOrAll), func(j *job, m nodeMemory) { j.Resources.MemoryPerNodeMb, j.Resources.MemoryAll = m.mb, m.all })},
		{name: "mem-per-cpu", meta: "SIZE", commands: allCommands, scope: sizing, group: memoryGroup, env: "*_MEM_PER_CPU",
			help: "memory per allocated CPU", example: "4G", muster: variant{name: "memory-per-cpu"},
			set: store(memory, func(j *job, mb uint64) { j.Resources.MemoryPerCpuMb = mb })},
		{name: "mem-per-gpu", meta: "SIZE", commands: allCommands, scope: sizing, group: memoryGroup, env: "*_MEM_PER_GPU",
			help: "memory per allocated GPU", example: "80G", muster: variant{name: "memory-per-gpu"},
			set: store(memory, func(j *job, mb uint64) { j.Resources.MemoryPerGpuMb = mb })},
		{name: "tmp", meta: "SIZE", commands: allCommands, scope: sizing,
			help: "use only nodes whose temporary disk is at least this large; the space is not reserved", example: "200G",
			set: store(memory, func(j *job, mb uint64) { j.Resources.TmpDiskMb = mb })},
		// --gres precedes the GPU options, which check that they agree with it.
		{name: "gres", meta: "NAME[:TYPE][:N],...", commands: allCommands, scope: sizing, env: "*_GRES",
			help: "GRES per node, including GPUs of several types; none for no GRES", example: "gpu:a100:2,gpu:h100:2",
			set: store(dialects(gresListAndGPUs, gresList), assignGres)},
		{name: "gpus", short: 'G', meta: "[TYPE:]N", commands: allCommands, scope: sizing, env: "*_GPUS", passedToSteps: Salloc,
			help: "total GPUs of the job", example: "h100:2",
			set: orGPUList(storeGPUs(gpus, func(r *apiv1.ResourceRequest, n uint32) error { r.GpusTotal = n; return nil }))},
		{name: "gpus-per-node", meta: "[TYPE:]N", commands: allCommands, scope: sizing, env: "*_GPUS_PER_NODE", passedToSteps: Salloc,
			help: "GPUs per node", example: "h100:8",
			set: orGPUList(storeGPUs(dialects(slurmGPUs, countedGPUs), assignGPUsPerNode))},
		{name: "gpus-per-socket", meta: "[TYPE:]N", commands: slurmCommands, scope: sizing, env: "*_GPUS_PER_SOCKET",
			help: "N times --sockets-per-node GPUs per node, on any sockets", example: "2",
			set: setGPUsPerSocket},
		{name: "gpus-per-task", meta: "[TYPE:]N", commands: allCommands, scope: sizing, env: "*_GPUS_PER_TASK", passedToSteps: Salloc,
			help: "GPUs per task, visible to that task only", example: "h100:1",
			set: storeGPUs(gpus, func(r *apiv1.ResourceRequest, n uint32) error { r.GpusPerTask = n; return nil })},
		// --tres-per-task follows --cpus-per-task and --gpus-per-task, and checks that it agrees with them.
		{name: "tres-per-task", meta: "cpu=N,gres/NAME[:TYPE]=N,license/NAME=N", commands: slurmCommands, scope: sizing, env: "*_TRES_PER_TASK",
			help: "CPUs, GPUs, other GRES and licenses per task", example: "cpu=4",
			set: setTRESPerTask},
	}
}

func placementRows() []row {
	return []row{
		{name: "nodelist", short: 'w', meta: "HOSTS", commands: allCommands, scope: sizing,
			help: "nodes that the allocation must include", example: "n[1-2]",
			set: store(hostList, func(j *job, hosts []string) { j.Resources.NodeList = hosts })},
		{name: "nodefile", short: 'F', meta: "FILE", commands: allCommands, scope: sizing,
			help: "like --nodelist, with the names in a file", example: "hosts.txt",
			set: store(hostFile, func(j *job, hosts []string) { j.Resources.NodeList = hosts })},
		{name: "exclude", short: 'x', meta: "HOSTS", commands: allCommands, scope: sizing,
			help: "nodes that the allocation must not include", example: "n[3-4]",
			set: store(hostList, func(j *job, hosts []string) { j.Resources.Exclude = hosts })},
		{name: "constraint", short: 'C', meta: "FEATURES", commands: allCommands, scope: placement, env: "*_CONSTRAINT",
			help: "node features: a&b, a|b, [a|b] for the same one on all nodes, a*2&b*1 for node counts", example: "ib&nvme",
			set: store(constraintText, func(j *job, text string) { j.Resources.Constraint = text })},
		{name: "prefer", meta: "FEATURES", commands: allCommands, scope: sizing, env: "*_PREFER",
			help: "features to use instead of --constraint if such nodes are free; the job does not wait for them", example: "nvme",
			set: store(constraintText, func(j *job, text string) { j.Resources.Prefer = text })},
		{name: "contiguous", commands: allCommands, scope: placement,
			help: "require nodes that are consecutive by name",
			set:  enable(func(j *job) { j.Resources.Contiguous = true })},
		{name: "segment", meta: "N", commands: allCommands, scope: placement, env: "*_SEGMENT_SIZE",
			help: "keep each group of N nodes within one topology block", example: "4",
			set: store(atLeast(1), func(j *job, n uint32) { j.Resources.Segment = n })},
		{name: "batch", meta: "FEATURES", commands: Sbatch | MusterSubmit, scope: placement, env: "SBATCH_BATCH", example: "big",
			help: "run the script on one of the job's nodes that has these features, if any has",
			set:  store(plain(func(text string) (string, error) { return text, nil }), func(j *job, text string) { j.Resources.BatchConstraint = text })},
		{name: "max-switch-wait", meta: "TIME", commands: allCommands, scope: placement, env: "*_WAIT4SWITCH", extension: true,
			help: "the TIME of --switches, if that has none", example: "10:00",
			set: store(plain(value.Wait), func(j *job, s uint32) { j.Resources.SwitchesWaitS = s })},
		{name: "switches", meta: "N[@TIME]", commands: allCommands, scope: placement, env: "*_REQ_SWITCH",
			help: "use at most N leaf switches, waiting up to TIME for that", example: "1@10:00",
			set: setSwitches},
		{name: "licenses", short: 'L', meta: "NAME[:N],...", commands: allCommands, scope: placement,
			help: "licenses that the job holds while it is allocated", example: "matlab:2",
			set: store(licenseList, func(j *job, licenses []*apiv1.LicenseRequest) { j.Resources.Licenses = licenses })},
		{name: "mixed-profiles", commands: allCommands, scope: placement, extension: true,
			help: "allow nodes with different drivers, firmware or images",
			set:  enable(func(j *job) { j.Resources.MixedProfiles = true })},
		{name: "relative", short: 'r', meta: "N", commands: Srun, scope: perStepPart,
			help: "start at node N of the allocation, counted from 0", example: "1",
			set: store(atLeast(0), func(j *job, n uint32) { j.Resources.Relative = &n })},
		{name: "jobid", meta: "ID", commands: Srun, help: "run as a step of this job"},
		{name: "het-group", meta: "LIST", commands: Srun, scope: perStepPart, env: "SLURM_HET_GROUP",
			help: "components of a heterogeneous job to run on (default: 0)"},
		{name: "role", meta: "NAME", commands: Srun, scope: perStepPart, extension: true, example: "rollout",
			help: "role of the job to run on, instead of its number in --het-group"},
	}
}

func launchRows() []row {
	program := dialects(programInPath, absolutePath)
	return []row{
		{name: "distribution", short: 'm', meta: "block|cyclic|plane=N|arbitrary", commands: allCommands, scope: perStepPart,
			env: "*_DISTRIBUTION", passedToSteps: Salloc,
			help: "task distribution over nodes and, after colons, over sockets and cores", example: "cyclic",
			muster: variant{meta: "block|cyclic|plane=N"},
			set:    setDistribution},
		{name: "cpu-bind", meta: "[verbose,]TYPE", commands: Srun | musterCommands, scope: perStepPart, env: "SLURM_CPU_BIND",
			help: "bind tasks to CPUs: none, threads, cores, sockets, rank, map_cpu:LIST, mask_cpu:LIST", example: "cores",
			set: store(binding(cpuBinding), func(j *job, bind string) { j.TaskOptions.CpuBind = bind })},
		{name: "cpu_bind", meta: "TYPE", aliasOf: "cpu-bind", commands: Srun, example: "cores"},
		{name: "gpu-bind", meta: "[verbose,]TYPE", commands: allCommands, scope: perStepPart, group: gpuBindGroup, env: "*_GPU_BIND", passedToSteps: Sbatch | Salloc,
			help: "bind tasks to GPUs: none, closest, single:N, per_task:N, map:LIST, mask:LIST", example: "closest",
			set: store(binding(value.GPUBind), func(j *job, bind string) { j.TaskOptions.GpuBind = bind })},
		{name: "tres-bind", meta: "gres/gpu:TYPE", commands: slurmCommands, scope: perStepPart, group: gpuBindGroup, env: "*_TRES_BIND", passedToSteps: Sbatch | Salloc,
			help: "same as --gpu-bind=TYPE", example: "gres/gpu:closest",
			set: store(binding(tresBinding), func(j *job, bind string) { j.TaskOptions.GpuBind = bind })},
		{name: "accel-bind", meta: "g|n|v", commands: Srun, scope: perStepPart, env: "SLURM_ACCEL_BIND",
			help: "g is --gpu-bind=closest unless tasks have another binding, v reports it; n is ignored with a warning", example: "g",
			set: setAcceleratorBinding},
		{name: "propagate", meta: "ALL|NONE|LIMITS", optional: true, commands: allCommands &^ Salloc, scope: perStepPart, env: "*_PROPAGATE",
			help: "soft resource limits to pass to the tasks (default: NONE)", example: "NOFILE,STACK",
			set: store(softLimits, func(j *job, limits []*apiv1.ResourceLimit) { j.TaskOptions.Rlimits = limits })},
		{name: "task-prolog", meta: "none|PROGRAM", commands: Srun | musterCommands, scope: perStepPart, env: "SLURM_TASK_PROLOG",
			help: "program to run before each task; it can set the task's variables", example: "/opt/prolog", muster: variant{meta: "PATH"},
			set: store(program, func(j *job, path string) { j.TaskOptions.TaskProlog = path })},
		{name: "task-epilog", meta: "none|PROGRAM", commands: Srun | musterCommands, scope: perStepPart, env: "SLURM_TASK_EPILOG",
			help: "program to run after each task", example: "/opt/epilog", muster: variant{meta: "PATH"},
			set: store(program, func(j *job, path string) { j.TaskOptions.TaskEpilog = path })},
		{name: "task-nice", meta: "N", commands: musterCommands,
			help: "add N to the nice value of the tasks' processes", example: "5",
			set: store(signed, func(j *job, n int32) { j.TaskOptions.Nice = n })},
		{name: "no-rendezvous", commands: musterCommands,
			help: "do not set MASTER_ADDR, MASTER_PORT, RANK, WORLD_SIZE and LOCAL_RANK",
			set:  enable(func(j *job) { j.TaskOptions.NoRendezvousEnvironment = true })},
		{name: "prolog", meta: "none|PROGRAM", commands: Srun, env: "SLURM_PROLOG",
			help: "program to run on this host before the step, with the command as its arguments"},
		{name: "epilog", meta: "none|PROGRAM", commands: Srun, env: "SLURM_EPILOG",
			help: "program to run on this host after the step, with the command as its arguments"},
		{name: "preserve-env", short: 'E', commands: Srun, env: "SLURM_PRESERVE_ENV",
			help: "in a job, give tasks the caller's SLURM_NNODES and SLURM_NTASKS instead of the step's"},
		{name: "bcast", meta: "PATH", optional: true, commands: Srun, env: "SLURM_BCAST",
			help: "copy the program to this file or directory/ on the job's nodes (default: the working directory), and run the copy"},
		{name: "mpi", meta: "pmix|pmi2|none|list", commands: Srun, env: "SLURM_MPI_TYPE", help: "process management interface for MPI tasks"},
		{name: "multi-prog", commands: Srun, env: "SLURM_MULTI_PROG", help: "read PROGRAM as a file that gives each rank's command"},
		{name: "multi-prog", meta: "FILE", commands: MusterRun, help: "file that gives each rank's command, instead of COMMAND"},
	}
}

func streamRows() []row {
	const byFirstComponent = firstComponentWins | anyComponent
	appendModes := map[string]bool{"a": true, "append": true, "t": false, "truncate": false}
	return []row{
		{name: "output", short: 'o', meta: "FILE", commands: batchCommands, scope: byFirstComponent, env: "SBATCH_OUTPUT",
			help: "file for stdout: %j job, %A array, %a index, %x name, %u user, %N node (default: slurm-%j.out)", example: "/logs/%j.out",
			set: store(filePattern, func(j *job, pattern string) { j.StdoutPath = pattern })},
		{name: "error", short: 'e', meta: "FILE", commands: batchCommands, scope: byFirstComponent, env: "SBATCH_ERROR",
			help: "file for stderr (default: the file for stdout)", example: "/logs/%j.err",
			set: store(filePattern, func(j *job, pattern string) { j.StderrPath = pattern })},
		{name: "output", short: 'o', meta: "FILE", commands: MusterRun, example: "/logs/%j-%t.out",
			help: "with --detach, file for stdout: %j job, %r restart, %t rank (default: " + detachedFiles + ".out)",
			set:  store(filePattern, func(j *job, pattern string) { j.StdoutPath = pattern })},
		{name: "input", short: 'i', meta: "FILE", commands: batchCommands, scope: byFirstComponent, env: "SBATCH_INPUT",
			help: "file for the script's stdin (default: /dev/null)", example: "/data/input",
			set: store(filePattern, func(j *job, pattern string) { j.StdinPath = pattern })},
		{name: "open-mode", meta: "append|truncate", commands: batchCommands | Srun, env: "*_OPEN_MODE", passedToSteps: Sbatch,
			help: "append to output files, or truncate them", example: "truncate",
			set: store(keyword(appendModes), func(j *job, appends bool) { j.OpenAppend, j.OpenTruncate = appends, !appends })},
		{name: "append", aliasOf: "open-mode", implied: "append", commands: MusterSubmit, help: "same as --open-mode=append"},
		{name: "output", short: 'o', meta: "all|none|RANK|FILE", commands: Srun, env: "SLURM_STDOUTMODE", srunEnv: "SRUN_OUTPUT", help: "where stdout goes"},
		{name: "error", short: 'e', meta: "all|none|RANK|FILE", commands: Srun, env: "SLURM_STDERRMODE", srunEnv: "SRUN_ERROR", help: "where stderr goes"},
		{name: "input", short: 'i', meta: "all|none|RANK|FILE", commands: Srun, env: "SLURM_STDINMODE", srunEnv: "SRUN_INPUT", help: "which tasks read stdin, or a file to read"},
		{name: "stdin", meta: "all|first|none", commands: MusterRun, help: "which tasks read stdin (default: all)"},
		{name: "label", short: 'l', commands: Srun | MusterRun, scope: perStepPart, env: "SLURM_LABELIO",
			help: "prefix each output line with the task's rank",
			set:  enable(func(j *job) { j.TaskOptions.Label = true })},
		{name: "unbuffered", short: 'u', commands: Srun, scope: perStepPart, env: "SLURM_UNBUFFEREDIO",
			help: "connect the tasks' stdout to a terminal, so that they do not buffer it"},
		{name: "pty", meta: "FD", optional: true, commands: Srun | MusterRun,
			help: "run task 0 in a pseudo-terminal attached to this terminal", muster: variant{boolean: true}},
	}
}

func failureRows() []row {
	noKillWords := map[string]bool{"": true, "1": true, "yes": true, "off": false, "no": false, "0": false}
	return []row{
		{name: "requeue", implied: "yes", commands: Sbatch | musterCommands, env: "SBATCH_REQUEUE",
			tolerated: []string{"expedite"}, // Slurm's expedited requeue keeps the job's place and nodes, as --requeue does here.
			help:      "recover from node failures automatically: self-fence on lost nodes and restart on others",
			muster:    variant{name: "recover"},
			set: store(verbatim, func(j *job, answer string) {
				j.Requeue = answer != "no"
				j.AutomaticRecovery = answer == "yes"
			})},
		// In sbatch the later of --requeue and --no-requeue wins; the muster commands refuse the two together.
		{name: "no-requeue", aliasOf: "requeue", implied: "no", commands: Sbatch, env: "SBATCH_NO_REQUEUE", help: "never restart the job"},
		{name: "no-requeue", commands: musterCommands, help: "never restart the job",
			set: enable(func(j *job) { j.Requeue = false })},
		{name: "no-kill", short: 'k', meta: "off", optional: true, commands: allCommands, env: "*_NO_KILL",
			help: "keep the job running on the remaining nodes when a node fails", muster: variant{boolean: true},
			set: store(keyword(noKillWords), func(j *job, noKill bool) { j.NoKill = noKill })},
		{name: "kill-on-bad-exit", short: 'K', meta: "0|1", optional: true, implied: "1", commands: Srun | MusterRun, scope: perStepPart,
			env:  "SLURM_KILL_BAD_EXIT",
			help: "end all tasks when one fails (default: on with GPUs on several nodes)", muster: variant{boolean: true, off: "0"},
			set: store(killOnBadExit, func(j *job, kill bool) { j.TaskOptions.KillOnBadExit = kill })},
		{name: "no-replace", commands: Srun, extension: true,
			help: "in a job with --group-size, run one step on all nodes, which is not restarted when a node is replaced"},
		{name: "wait", short: 'W', meta: "SECONDS", commands: Srun | MusterRun, env: "SLURM_WAIT",
			help: "end the remaining tasks this long after the first one exits (0: never)"},
	}
}

// recoveryRows are the options that package recovery declares and reads; see fillRecovery.
func recoveryRows() []row {
	rows := make([]row, 0, 2*len(recovery.Options))
	for _, o := range recovery.Options {
		r := row{name: o.Name, meta: o.Meta, repeats: o.Repeats, commands: allCommands, help: o.Help, extension: true}
		r.muster.boolean = o.IsFlag
		if o.IsPerComponent {
			r.scope = perComponent
		}
		if o.Implied != "" {
			r.optional, r.implied, r.muster = true, o.Implied, variant{boolean: true, off: "0"}
		}
		if o.IsForBatch {
			r.commands = batchCommands
		} else if o.Restarts {
			r.commands &^= Salloc
			rows = append(rows, row{name: o.Name, meta: o.Meta, optional: r.optional, commands: Salloc,
				unsupported: "an allocation is never restarted, because its command depends on its nodes; submit a script with sbatch"})
		}
		rows = append(rows, r)
	}
	return rows
}

func commandRows() []row {
	const everywhere = firstComponentWins | anyComponent | perStepPart
	return []row{
		{name: "test-only", commands: batchCommands | Srun, scope: anyComponent, env: "SLURM_TEST_ONLY",
			help: "validate the job and estimate its start; submit nothing"},
		{name: "parsable", commands: batchCommands, scope: anyComponent, help: "print only the job ID"},
		{name: "wait", short: 'W', commands: batchCommands, scope: anyComponent, env: "SBATCH_WAIT",
			help: "wait for the job to end, and exit with its exit code"},
		{name: "count", meta: "N", commands: MusterSubmit, help: "submit N identical jobs in one request (default: 1)"},
		{name: "idempotency-key", meta: "KEY", commands: MusterSubmit,
			help: "submit at most once: a later submission with this key returns the first job"},
		{name: "detach", commands: MusterRun, help: "print the job ID and return; the output goes to files, which muster logs prints"},
		{name: "ignore-pbs", commands: Sbatch, env: "SBATCH_IGNORE_PBS", help: "ignore #PBS and #BSUB directives"},
		{name: "immediate", short: 'I', meta: "SECONDS", optional: true, implied: "1", commands: Srun | Salloc, env: "*_IMMEDIATE",
			help: "give up if resources are not available within this time (1 without a value)"},
		{name: "disable-status", short: 'X', commands: Srun, env: "SLURM_DISABLE_STATUS", help: "forward the first Ctrl-C to the tasks"},
		{name: "quit-on-interrupt", commands: Srun, help: "end the step at the first Ctrl-C"},
		{name: "no-shell", commands: Salloc, help: "run no command; the allocation lasts until its time limit or scancel"},
		{name: "kill-command", short: 'K', meta: "SIGNAL", optional: true, commands: Salloc, env: "SALLOC_KILL_CMD",
			help: "signal the command when the job ends (HUP on a terminal, otherwise TERM)"},
		{name: "bell", implied: "yes", commands: Salloc, env: "SALLOC_BELL", help: "ring the terminal bell when the allocation is granted"},
		{name: "no-bell", aliasOf: "bell", implied: "no", commands: Salloc, env: "SALLOC_NO_BELL", help: "do not ring the bell"},
		{name: "clusters", short: 'M', meta: "NAME", commands: slurmCommands, env: "*_CLUSTERS", sharedEnv: true, help: "must be this cluster, or all"},
		{name: "cluster", meta: "NAME", aliasOf: "clusters", commands: slurmCommands},
		{name: "uid", meta: "USER", commands: slurmCommands, help: "must be the calling user", set: checkUID},
		{name: "stepmgr", commands: slurmCommands, help: "manage steps on a node", harmless: "the controllers manage all steps"},
		{name: "wait-all-nodes", meta: "0|1", commands: Sbatch | Salloc, env: "*_WAIT_ALL_NODES",
			help: "start when all nodes are ready", harmless: "a job never starts before every node is ready"},
		{name: "msg-timeout", meta: "SECONDS", commands: Srun, help: "timeout for messages to nodes", harmless: "srun retries until it gets an answer"},
		{name: "threads", short: 'T', meta: "N", commands: Srun, env: "SLURM_THREADS", help: "threads of srun itself", harmless: "srun reads all nodes at once"},
		{name: "treewidth", meta: "N", commands: Srun, env: "SLURM_TREE_WIDTH", help: "fan-out of message trees", harmless: "the cluster's tree_width applies"},
		{name: "quiet", short: 'Q', commands: slurmCommands, scope: everywhere, help: "print only errors"},
		{name: "verbose", short: 'v', commands: slurmCommands, scope: everywhere, env: "*_DEBUG", help: "list the options in force, and print more detail"},
		{name: "version", short: 'V', commands: slurmCommands, help: "print the Slurm version that Muster is compatible with"},
		{name: "usage", commands: slurmCommands, help: "print a short list of options"},
		{name: "help", short: 'h', commands: slurmCommands, help: "print this help"},
	}
}
