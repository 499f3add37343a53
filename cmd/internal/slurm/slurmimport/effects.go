package slurmimport

// effect says what users will notice if some keys are not carried over exactly.
type effect struct {
	// keys are patterns for path.Match, in any case.
	keys string
	// text is empty for keys that change neither who runs, nor where, nor at what price.
	text string
}

const (
	// unknownEffect is for what no table lists, so that a key is called harmless only by name.
	unknownEffect = "unknown; any rule may be lost with it"

	limitIsLost     = "jobs run beyond this limit"
	accessIsOpen    = "jobs that Slurm kept out can run here"
	otherNodes      = "jobs may run on other nodes"
	otherOrder      = "pending jobs may start in another order"
	otherPreemption = "other jobs are preempted, or at other times"
	otherPower      = "jobs may wait for other nodes to boot"
	otherSize       = "jobs get other CPUs or memory, which changes how many run and what they pay"
	otherCapacity   = "the node offers other resources, so more or fewer jobs run on it"
	refusedAtOnce   = "a job that Slurm would leave pending is refused"
	otherRunTime    = "jobs end at other times, and pay for those"
	siteCodeIsLost  = "jobs that the site's code refused, changed or prepared run as they were submitted"
)

// effects are tried in order.
var effects = map[scope][]effect{
	globalScope: {
		{"EnforcePartLimits DenyOnLimit", refusedAtOnce},
		{"AccountingStorageEnforce", "other jobs are refused or held back by accounts and limits"},
		{"order?of?limits", "a job waits or is refused although its QOS would have lifted a limit"},
		{"QOS", limitIsLost},
		{"DefaultAccount", "the user's jobs without --account are charged to another account"},
		{"JobSubmitPlugins CliFilterPlugins job_submit.lua PlugStackConfig plugstack.conf PrologSlurmctld PrEpP* BurstBuffer*", siteCodeIsLost},
		{"DefMem* MaxMem* DefCpuPerGPU SelectType SelectTypeParameters MaxTasksPerNode AllowSpecResourcesUsage", otherSize},
		{"PriorityDecayHalfLife PriorityUsageResetPeriod", "past usage weighs differently in fair share"},
		{"PriorityFlags", "prices or the order of pending jobs may differ"},
		{"Priority* FairShareDampeningFactor SchedulerType CompleteWait", otherOrder},
		{"SchedulerParameters", "pending jobs may start in another order, or be held at other times"},
		{"billing", "reports by billing units differ for such jobs"},
		{"Preempt* GraceTime SchedulerTimeSlice", otherPreemption},
		{"Topology* NodeFeaturesPlugins Feature Nodes", otherNodes},
		{"MCS*", "jobs of different groups share nodes"},
		{"DisableRootJobs", "root can submit jobs"},
		{"FederationParameters", "jobs run only on the cluster to which they were submitted"},
		{"PartitionName", "its jobs are refused"},
		{"Licenses", "jobs that ask for a missing licence are refused"},
		{"DownNodes FrontendName", "jobs run on nodes that Slurm kept out of service"},
		{"ReturnToService SlurmdTimeout HealthCheck* UnkillableStepTimeout", "nodes leave or return to service at other times"},
		{"Prolog Epilog PrologEpilogTimeout", "jobs may start on nodes that the site's programs would have drained, or the reverse"},
		{"Suspend* Resume* Power*", otherPower},
		{"MaxArraySize MaxJobCount MaxStepCount", "submissions are refused at another size"},
		{"OverTimeLimit ResvOverRun InactiveLimit WaitTime KillOnBadExit KillWait VSizeFactor", otherRunTime},
		{"JobRequeue RequeueExit* MaxBatchRequeue DependencyParameters", "other jobs are requeued, held or left pending"},
		{"TrackWCKey", "usage is not reported by wckey"},
		{"cgroup.conf", "jobs may be confined to other CPUs, memory and devices"},
		{"PrologFlags", "prologs run at other times, or access rules in PAM apply to other logins"},
		{"UsePAM", "tasks run without the limits and the session that PAM gave them"},
		{"ScronParameters", "the jobs of scrontab do not run"},
		{keys: "ClusterName SlurmctldPrimary*Prog EpilogSlurmctld Resv*log Srun* Task*log UnkillableStepProgram JobComp* AcctGather* Mail* " +
			"RebootProgram JobContainerType job_container.conf oci.conf mpi.conf Mpi* Propagate* JobFileAppend PrivateData Bcast* " +
			"CoreSpecPlugin CpuFreq* GpuFreqDef DataParserParameters ExtSensors* FirstJobId MaxJobId HashPlugin InteractiveStepOptions " +
			"LaunchParameters MaxDBDMsgs MaxNodeCount ReconfigFlags SwitchParameters X11Parameters"},
	},
	nodeScope: {
		{"Weight", otherNodes},
		{"ThreadsPerCore", "a job that asks for part of a core gets and pays less, and shares that core"},
		{"State", "jobs run on nodes that Slurm kept out of service"},
		{"NodeHostname", "under its host's name the node is in none of its partitions, and --nodelist does not find it"},
		{"Gres", "jobs that ask for such a GRES may be refused"},
		{keys: "Reason"},
		{"*", otherCapacity},
	},
	partitionScope: {
		{"AllocNodes RootOnly ReqResv DisableRootJobs Allow* Deny*", accessIsOpen},
		{"State", "jobs that Slurm refused are accepted"},
		{"TRESBillingWeights", "the partition's jobs pay another price"},
		{"DefMem* MaxMemPerCPU DefCpuPerGPU SelectTypeParameters", otherSize},
		{"Max* Min* QOS", limitIsLost},
		{"Shared OverSubscribe", "jobs wait instead of sharing CPUs"},
		{"Exclusive*", "jobs share nodes or blocks that Slurm kept for one user or job"},
		{"LLN Nodes Topology Alternate Default", otherNodes},
		{"Priority*", otherOrder},
		{"Preempt* GraceTime", otherPreemption},
		{"OverTimeLimit DefaultTime", otherRunTime},
		{"PowerDownOnIdle Suspend* Resume*", otherPower},
		{"PartitionName", "its jobs are refused"},
		{keys: "CpuBind Hidden"},
	},
	gresScope:     {{"*", "jobs that ask for such a GRES may be refused, or get other devices"}},
	topologyScope: {{"*", otherNodes}},
	accountScope: {
		{"GrpTRESMins GrpCPUMins GrpWall", "the budget runs out at another time, or never"},
		{"Grp* Max* Min* UsageThres* LimitFactor", limitIsLost},
		{"Flags", "the QOS's jobs get other limits, priority or usage than the flag gave them"},
		{"UsageFactor", "the QOS's jobs pay another price"},
		{"Fairshare Share* Priority", otherOrder},
		{"Preempt* GraceTime", otherPreemption},
		{"Partition", "the user can run in every partition, under one set of limits"},
		{"User Account", "jobs of this association are refused, or run under another one's limits"},
		{"QOS QosLevel Def*QOS", "jobs may get another QOS, with other limits and prices"},
		{"*WCKey*", "usage is not reported by wckey"},
		{keys: "Coordinator AdminLevel Comment"},
	},
}

// effectOf returns what users will notice of a note about a field; empty if it changes neither who runs, nor where, nor at what price.
func effectOf(kind Kind, f *field) string {
	if kind == NotNeeded {
		return ""
	}
	for _, e := range effects[f.scope] {
		if f.matchesAny(e.keys) {
			return e.text
		}
	}
	return unknownEffect
}
