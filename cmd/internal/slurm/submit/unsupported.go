package submit

// Reasons that several options share.
const (
	noBurstBuffers    = "Muster has no burst buffers; copy the data in the script, or in a job that this one depends on"
	noBundles         = "Muster runs images, not OCI bundles; give the bundle's root directory as --container-image=BUNDLE/rootfs, and name it with --container-name"
	noShifter         = "Muster has no Shifter; use --container-image and --container-mounts, and leave out the shifter command"
	noPowerManagement = "Muster does not manage power"
	notApplicable     = "Muster has nothing that this could change"
	onlyTheProgram    = "--bcast sends only the program, as it is"
	singleCluster     = "there is one cluster here"
)

// unsupportedRows are the options of Slurm that are refused, each with a reason or an alternative.
func unsupportedRows() []row {
	rows := []row{
		{name: "bb", meta: "VALUE", commands: slurmCommands, unsupported: noBurstBuffers, env: "*_BURST_BUFFER"},
		{name: "bbf", meta: "VALUE", commands: slurmCommands, unsupported: noBurstBuffers},
		{name: "container", meta: "VALUE", commands: slurmCommands, unsupported: noBundles, env: "*_CONTAINER", srunEnv: "SRUN_CONTAINER"},
		{name: "container-id", meta: "VALUE", commands: slurmCommands, unsupported: noBundles, env: "*_CONTAINER_ID", srunEnv: "SRUN_CONTAINER_ID"},
		{name: "gid", meta: "VALUE", commands: slurmCommands, unsupported: "a job runs with the groups of its user"},
		{name: "mcs-label", meta: "VALUE", commands: slurmCommands, unsupported: notApplicable},
		{name: "oom-kill-step", optional: true, commands: slurmCommands, tolerated: []string{"0"},
			unsupported: "a task that is killed for memory ends by itself; give srun --kill-on-bad-exit to end the others"},
		{name: "reboot", commands: slurmCommands, unsupported: noPowerManagement},
		{name: "bcast-exclude", meta: "VALUE", commands: Srun, unsupported: onlyTheProgram, env: "SLURM_BCAST_EXCLUDE"},
		{name: "compress", optional: true, commands: Srun, unsupported: onlyTheProgram},
		{name: "interactive", commands: Srun, unsupported: "for a shell on a node of the allocation use --overlap --pty"},
		{name: "no-allocate", short: 'Z', commands: Srun, unsupported: "work runs only within an allocation"},
		{name: "resv-ports", optional: true, commands: slurmCommands, unsupported: "each step gets MASTER_PORT", env: "SLURM_RESV_PORTS"},
		{name: "send-libs", optional: true, commands: Srun, unsupported: onlyTheProgram, env: "SLURM_SEND_LIBS"},
		{name: "wait-for-children", commands: Srun, unsupported: "a task ends with its first process"},
		{name: "x11", optional: true, commands: Srun | Salloc, unsupported: "X11 is not forwarded"},
	}
	return append(rows, otherContainerRows()...)
}

// otherContainerRows are the options of Shifter.
func otherContainerRows() []row {
	return []row{
		{name: "image", meta: "VALUE", commands: slurmCommands, unsupported: noShifter},
		{name: "module", meta: "VALUE", commands: slurmCommands, unsupported: noShifter},
		{name: "volume", meta: "VALUE", commands: slurmCommands, unsupported: noShifter},
	}
}
