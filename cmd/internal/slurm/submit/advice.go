package submit

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// adviceRows are the options that Muster cannot follow, and without which a job has the same result.
func adviceRows() []row {
	const (
		noProfiles    = "Muster gathers no profiles; sstat and sacct show usage"
		noSocketRule  = "CPUs are chosen core by core; use --cpus-per-task, --hint=nomultithread and --cpu-bind"
		noSystemCores = "jobs cannot set cores aside for the system; use --exclusive for whole nodes"
		closeNodes    = "nodes that are close are preferred; use --nodes, --switches or --segment"
		localMemory   = "memory comes from the NUMA node that first touches it; use numactl for another policy"
	)
	rows := []row{
		// Tasks can open all GPUs of their step, no GRES is shared, and any CPU may go with any GPU: only enforce-binding differs.
		{name: "gres-flags", meta: "FLAGS", env: "*_GRES_FLAGS", help: "rules for binding and sharing GRES",
			tolerated: gresFlagsInForce, set: checkGresFlags,
			advice: "CPUs close to the GPUs are preferred, but not required; use --exclusive with --gpu-bind=closest"},
		{name: "mem-bind", meta: "TYPE", env: "*_MEM_BIND", help: "NUMA memory policy", advice: localMemory,
			tolerated: []string{"none", "no", "q", "quiet", "local"}},
		{name: "mem_bind", meta: "TYPE", aliasOf: "mem-bind", advice: localMemory},
		{name: "ntasks-per-core", meta: "N", env: "*_NTASKS_PER_CORE", help: "maximum tasks per core", advice: noSocketRule},
		{name: "ntasks-per-socket", meta: "N", env: "SLURM_NTASKS_PER_SOCKET", help: "maximum tasks per socket", advice: noSocketRule},
		{name: "cores-per-socket", meta: "N", help: "minimum cores per socket of a node", advice: noSocketRule},
		{name: "sockets-per-node", meta: "N", help: "minimum sockets of a node", advice: noSocketRule},
		{name: "extra-node-info", short: 'B', meta: "S[:C[:T]]", help: "minimum sockets, cores and threads of a node", advice: noSocketRule},
		{name: "core-spec", short: 'S', meta: "N", env: "*_CORE_SPEC", help: "cores to leave to the system", advice: noSystemCores, tolerated: []string{"0"}},
		{name: "thread-spec", meta: "N", env: "*_THREAD_SPEC", help: "threads to leave to the system", advice: noSystemCores, tolerated: []string{"0"}},
		{name: "cluster-constraint", meta: "FEATURES", help: "features of a cluster in a federation", advice: singleCluster},
		{name: "spread-job", env: "*_SPREAD_JOB", help: "use as many nodes as possible", advice: closeNodes},
		{name: "consolidate-segments", help: "put all segments into one larger block", advice: closeNodes},
		{name: "spread-segments", help: "give each segment a block of its own", advice: closeNodes},
		{name: "network", meta: "TYPE", env: "*_NETWORK", help: "network options", advice: closeNodes},
		{name: "acctg-freq", meta: "INTERVALS", env: "*_ACCTG_FREQ", help: "sampling intervals", advice: noProfiles},
		{name: "profile", meta: "TYPES", env: "*_PROFILE", help: "profiles to gather", advice: noProfiles, tolerated: []string{"none"}},
		{name: "cpu-freq", meta: "FREQUENCY", env: "*_CPU_FREQ_REQ", help: "CPU frequency", advice: noPowerManagement},
		{name: "gpu-freq", meta: "FREQUENCY", env: "*_GPU_FREQ", help: "GPU frequency", advice: noPowerManagement},
		{name: "power", meta: "FLAGS", env: "*_POWER", help: "power management flags", advice: noPowerManagement},
		{name: "delay-boot", meta: "MINUTES", env: "*_DELAY_BOOT", help: "wait before rebooting nodes for features", advice: noPowerManagement},
	}
	for i := range rows {
		rows[i].commands = slurmCommands
		rows[i].scope = sizing
	}
	return append(rows, row{name: "slurmd-debug", meta: "LEVEL", commands: Srun, env: "SLURM_SLURMD_DEBUG", srunEnv: "SLURMD_DEBUG",
		help: "show the node daemon's messages", advice: "they go to the agent's log"})
}

var gresFlagsInForce = []string{"allow-task-sharing", "disable-binding", "multiple-tasks-per-sharing", "one-task-per-sharing"}

func checkGresFlags(a argument) error {
	if !hasOnlyWords(a.text, append([]string{"enforce-binding"}, gresFlagsInForce...)) {
		return value.ErrInvalid
	}
	flags := strings.Split(strings.ToLower(a.text), ",")
	for _, opposites := range [][2]string{{"enforce-binding", "disable-binding"}, {"one-task-per-sharing", "multiple-tasks-per-sharing"}} {
		if slices.Contains(flags, opposites[0]) && slices.Contains(flags, opposites[1]) {
			return refused("Invalid --gres-flags specification\n%s and %s exclude each other; give one of them", opposites[0], opposites[1])
		}
	}
	return nil
}

func hasOnlyWords(list string, known []string) bool {
	return !slices.ContainsFunc(strings.Split(strings.ToLower(list), ","), func(word string) bool { return !slices.Contains(known, word) })
}

// warnOfIgnoredAdvice prints one line for each reason.
func warnOfIgnoredAdvice(j *job) error {
	var reasons []string
	names := map[string][]string{}
	for _, r := range j.caller.Command.rows() {
		if r.advice == "" || !j.options.Has(r.name) || hasOnlyWords(j.options.Text(r.name), r.tolerated) {
			continue
		}
		if names[r.advice] == nil {
			reasons = append(reasons, r.advice)
		}
		names[r.advice] = append(names[r.advice], "--"+r.name)
	}
	for _, reason := range reasons {
		verb := "is"
		if len(names[reason]) > 1 {
			verb = "are"
		}
		j.warn("%s %s ignored: %s", strings.Join(names[reason], " and "), verb, reason)
	}
	return nil
}
