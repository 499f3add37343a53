package submit

// Reasons that several options share.
const (
	useConstraint      = "ask for features with --constraint"
	useTopologyOptions = "nodes that are close are preferred anyway; ask for them with --switches, --segment or --contiguous"
	useBindingOptions  = "CPUs are chosen core by core, close to the GPUs; ask for cores with --hint=nomultithread, and bind with --cpu-bind and --gpu-bind"
	noBurstBuffers     = "Muster has no burst buffers"
	noContainers       = "containers come with a later release"
	noProfiling        = "Muster gathers no profiles"
	noPowerManagement  = "Muster does not manage power"
	notApplicable      = "Muster has nothing that this could change"
	singleCluster      = "there is one cluster here"
)

// unsupportedRows are the options of Slurm that are refused, each with a reason or an alternative.
func unsupportedRows() []row {
	return []row{
		{name: "acctg-freq", meta: "VALUE", commands: slurmCommands, unsupported: noProfiling, env: "*_ACCTG_FREQ"},
		{name: "bb", meta: "VALUE", commands: slurmCommands, unsupported: noBurstBuffers},
		{name: "bbf", meta: "VALUE", commands: slurmCommands, unsupported: noBurstBuffers},
		{name: "cluster-constraint", meta: "VALUE", commands: slurmCommands, unsupported: singleCluster},
		{name: "container", meta: "VALUE", commands: slurmCommands, unsupported: noContainers, env: "*_CONTAINER"},
		{name: "container-id", meta: "VALUE", commands: slurmCommands, unsupported: noContainers, env: "*_CONTAINER_ID"},
		{name: "core-spec", short: 'S', meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions, env: "*_CORE_SPEC"},
		{name: "cores-per-socket", meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions},
		{name: "cpu-freq", meta: "VALUE", commands: slurmCommands, unsupported: noPowerManagement, env: "*_CPU_FREQ_REQ"},
		{name: "delay-boot", meta: "VALUE", commands: slurmCommands, unsupported: noPowerManagement, env: "*_DELAY_BOOT"},
		{name: "extra", meta: "VALUE", commands: slurmCommands, unsupported: useConstraint, env: "*_EXTRA"},
		{name: "extra-node-info", short: 'B', meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions},
		{name: "gid", meta: "VALUE", commands: slurmCommands, unsupported: "a job runs with the groups of its user"},
		{name: "gpu-freq", meta: "VALUE", commands: slurmCommands, unsupported: noPowerManagement, env: "*_GPU_FREQ"},
		{name: "gpus-per-socket", meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions, env: "*_GPUS_PER_SOCKET"},
		{name: "gres-flags", meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions, env: "*_GRES_FLAGS"},
		{name: "mcs-label", meta: "VALUE", commands: slurmCommands, unsupported: notApplicable},
		{name: "mem-bind", meta: "VALUE", commands: slurmCommands, scope: perStepPart, tolerated: []string{"none", "no", "q", "quiet", "quiet,none", "q,none", "local", "quiet,local", "q,local"}, unsupported: "memory comes from the NUMA node of the CPU that first touches it (--mem-bind=local), or from any node with free memory", env: "*_MEM_BIND"},
		{name: "mincpus", meta: "VALUE", commands: slurmCommands, unsupported: "ask with --cpus-per-task and --ntasks-per-node"},
		{name: "network", meta: "VALUE", commands: slurmCommands, unsupported: useTopologyOptions, env: "*_NETWORK"},
		{name: "ntasks-per-core", meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions, env: "*_NTASKS_PER_CORE"},
		{name: "ntasks-per-socket", meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions},
		{name: "oom-kill-step", optional: true, commands: slurmCommands, unsupported: "a task that is killed for memory ends by itself"},
		{name: "power", meta: "VALUE", commands: slurmCommands, unsupported: noPowerManagement, env: "*_POWER"},
		{name: "prefer", meta: "VALUE", commands: slurmCommands, unsupported: "features are either needed (--constraint) or do not matter", env: "*_PREFER"},
		{name: "profile", meta: "VALUE", commands: slurmCommands, tolerated: []string{"none"}, unsupported: noProfiling, env: "*_PROFILE"},
		{name: "reboot", commands: slurmCommands, unsupported: noPowerManagement},
		{name: "sockets-per-node", meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions},
		{name: "spread-job", commands: slurmCommands, unsupported: useTopologyOptions, env: "*_SPREAD_JOB"},
		{name: "stepmgr", commands: slurmCommands, unsupported: notApplicable},
		{name: "thread-spec", meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions, env: "*_THREAD_SPEC"},
		{name: "time-min", meta: "VALUE", commands: slurmCommands, unsupported: "a time limit is not shortened by the planner", env: "*_TIME_MIN"},
		{name: "tmp", meta: "VALUE", commands: slurmCommands, unsupported: "Muster does not count local disk"},
		{name: "tres-bind", meta: "VALUE", commands: slurmCommands, unsupported: useBindingOptions, env: "*_TRES_BIND"},
		{name: "tres-per-task", meta: "VALUE", commands: slurmCommands, unsupported: "ask with --cpus-per-task and --gpus-per-task", env: "*_TRES_PER_TASK"},
		{name: "use-min-nodes", commands: slurmCommands, unsupported: "the planner takes as few nodes as fit", env: "*_USE_MIN_NODES"},
		{name: "batch", meta: "VALUE", commands: Sbatch, unsupported: useConstraint, env: "SBATCH_BATCH"},
		{name: "export-file", meta: "VALUE", commands: Sbatch, unsupported: "give the variables with --export"},
		{name: "get-user-env", optional: true, commands: Sbatch, unsupported: "a job gets the environment it is submitted with", env: "SBATCH_GET_USER_ENV"},
		{name: "accel-bind", meta: "VALUE", commands: Srun, unsupported: useBindingOptions, env: "SLURM_ACCEL_BIND"},
		{name: "bcast", optional: true, commands: Srun, unsupported: "send the program to the nodes with sbcast before", env: "SLURM_BCAST"},
		{name: "bcast-exclude", meta: "VALUE", commands: Srun, unsupported: "there is no --bcast", env: "SLURM_BCAST_EXCLUDE"},
		{name: "compress", optional: true, commands: Srun, unsupported: "there is no --bcast"},
		{name: "external-launcher", commands: Srun, unsupported: "start the launcher as an ordinary step"},
		{name: "interactive", commands: Srun, unsupported: "for a shell on a node of the allocation use --overlap --pty"},
		{name: "no-allocate", short: 'Z', commands: Srun, unsupported: "work runs only within an allocation"},
		{name: "preserve-env", short: 'E', commands: Srun, unsupported: "each step gets its own SLURM_NNODES and SLURM_NTASKS", env: "SLURM_PRESERVE_ENV"},
		{name: "resv-ports", optional: true, commands: Srun, unsupported: "each step gets MASTER_PORT", env: "SLURM_RESV_PORTS"},
		{name: "send-libs", optional: true, commands: Srun, unsupported: "there is no --bcast", env: "SLURM_SEND_LIBS"},
		{name: "slurmd-debug", meta: "VALUE", commands: Srun, unsupported: "read the agent's log", env: "SLURM_SLURMD_DEBUG"},
		{name: "wait-for-children", commands: Srun, unsupported: "a task ends with its first process"},
		{name: "x11", optional: true, commands: Srun | Salloc, unsupported: "X11 is not forwarded"},
		{name: "get-user-env", optional: true, commands: Salloc, unsupported: "the command gets the environment of salloc"},
	}
}
