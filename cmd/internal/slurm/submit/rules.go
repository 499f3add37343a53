package submit

import (
	"errors"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
)

// rule checks or completes what depends on several options. Rules run in order.
type rule struct {
	commands Command
	apply    func(j *job) error
}

// conflictRules run before the setters.
var conflictRules = []rule{
	{allCommands, checkOneNodeList},
	{allCommands, checkOneMemoryOption},
}

// resourceRules run after the setters, for every component of a job. The Slurm commands derive what Slurm's clients derive; the muster
// commands send the numbers as given.
var resourceRules = []rule{
	{slurmCommands, placeArbitraryTasks},
	{allCommands, checkContainer},
	{allCommands, dropRepeatedNodes},
	{slurmCommands, raiseNodesToNodeList},
	{slurmCommands, lowerNodesToTasks},
	{slurmCommands, narrowNodeRange},
	{slurmCommands, reconcileTasksPerNode},
	{slurmCommands, countTasksForGPUsPerTask},
	{slurmCommands, multiplyTRESPerTask},
	{slurmCommands, warnOfIgnoredAdvice},
}

// jobRules run last, once for the whole job.
var jobRules = []rule{
	{slurmCommands, holdAtPriorityZero},
	{slurmCommands, checkBeginBeforeDeadline},
	{Sbatch, warnOfRemoteLoginEnvironment},
	{Sbatch, refuseRemoteExportFile},
	{slurmCommands, finishArbitraryDistribution},
	{Sbatch, makeFilePatternsAbsolute},
	{MusterRun, nameDetachedFiles},
	{allCommands, bindGPUsPerTask},
	{allCommands, warnOfEarlySignal},
	{allCommands, fillRecovery},
	{batchCommands, checkEvaluation},
	{batchCommands, warnOfSharedCheckpointDirectory},
	{batchCommands, warnOfUnusedResumeArguments},
}

func checkOneNodeList(j *job) error {
	if j.options.Has("nodefile") && j.options.Has("nodelist") {
		return refused("--nodefile and --nodelist both name the nodes; give one of them")
	}
	return nil
}

func checkOneMemoryOption(j *job) error {
	given := 0
	for _, r := range j.caller.Command.rows() {
		if r.group == memoryGroup && j.options.Has(r.name) {
			given++
		}
	}
	switch {
	case given <= 1:
		return nil
	case j.caller.Command.isIn(musterCommands):
		return refused("--memory, --memory-per-cpu and --memory-per-gpu exclude each other")
	default:
		return fatal("--mem, --mem-per-cpu, and --mem-per-gpu are mutually exclusive.")
	}
}

func dropRepeatedNodes(j *job) error {
	j.Resources.NodeList = unique(j.Resources.NodeList)
	j.Resources.Exclude = unique(j.Resources.Exclude)
	return nil
}

func raiseNodesToNodeList(j *job) error {
	r := j.Resources
	named := uint32(len(r.NodeList))
	if named <= r.NodesMin {
		return nil
	}
	if r.NodesMax != 0 && named > r.NodesMax {
		return refused("--nodelist names %d nodes, but --nodes allows %d", named, r.NodesMax)
	}
	r.NodesMin = named
	r.NodesMax = max(r.NodesMax, named)
	return nil
}

// lowerNodesToTasks takes no more nodes than there are tasks, unless the nodes are named.
func lowerNodesToTasks(j *job) error {
	r := j.Resources
	tasks := r.Ntasks
	if tasks == 0 || r.NodesMin <= tasks || int(tasks) < len(r.NodeList) {
		return nil
	}
	j.warn("can't run %d processes on %d nodes, setting nnodes to %d", tasks, r.NodesMin, tasks)
	r.NodesMin = tasks
	if r.NodesMax > 0 {
		r.NodesMax = tasks
	}
	return nil
}

// narrowNodeRange applies --use-min-nodes. A job with a total of tasks or GPUs gets as few nodes as fit anyway.
func narrowNodeRange(j *job) error {
	r := j.Resources
	switch {
	case !j.usesMinNodes || r.NodesMin == r.NodesMax || r.Ntasks > 0 || r.GpusTotal > 0:
	case r.Segment > 0 || strings.Contains(r.Constraint, "*"):
		j.warn("--use-min-nodes is ignored with --segment or counts in --constraint; give one number in --nodes")
	default:
		r.NodesMax = r.NodesMin
	}
	return nil
}

// countTasksForGPUsPerTask gives --gpus-per-task the number of tasks that it needs: the default number, on the fewest nodes.
func countTasksForGPUsPerTask(j *job) error {
	r := j.Resources
	if r.GpusPerTask == 0 || r.Ntasks > 0 || r.GpusTotal > 0 {
		return nil
	}
	r.Ntasks, _ = RankCount(r)
	if r.NodesMax > 0 {
		r.NodesMax = max(1, r.NodesMin)
	}
	return nil
}

// reconcileTasksPerNode lets --ntasks override --ntasks-per-node, and derives --ntasks from a fixed number of nodes.
func reconcileTasksPerNode(j *job) error {
	r := j.Resources
	if r.NtasksPerNode == 0 || r.NodesMax == 0 {
		return nil
	}
	if r.Ntasks > r.NodesMax*r.NtasksPerNode {
		r.NtasksPerNode = (r.Ntasks + r.NodesMax - 1) / r.NodesMax
	}
	if r.Ntasks == 0 && r.NodesMin == r.NodesMax {
		r.Ntasks = r.NtasksPerNode * r.NodesMin
	}
	return nil
}

func holdAtPriorityZero(j *job) error {
	if j.options.Has("priority") && j.Priority == 0 {
		j.Hold = true
	}
	return nil
}

func checkBeginBeforeDeadline(j *job) error {
	if j.BeginTime != nil && j.Deadline != nil && j.BeginTime.Seconds > j.Deadline.Seconds {
		return refused("Incompatible begin and deadline time specification\nthe job would start after its deadline; move --begin or --deadline")
	}
	return nil
}

func warnOfRemoteLoginEnvironment(j *job) error {
	if j.caller.Remote && j.options.Has("get-user-env") {
		j.warn("--get-user-env is ignored through the API; begin the script with #!/bin/bash -l")
	}
	return nil
}

func refuseRemoteExportFile(j *job) error {
	if j.caller.Remote && j.options.Has("export-file") {
		return refused("--export-file cannot be read through the API; send the variables as the job's environment")
	}
	return nil
}

// makeFilePatternsAbsolute stores the paths as scontrol shows them. Agents resolve relative ones to the same files.
func makeFilePatternsAbsolute(j *job) error {
	j.StdoutPath = Pattern(j.WorkDir, discardNone(j.StdoutPath))
	j.StderrPath = Pattern(j.WorkDir, discardNone(j.StderrPath))
	j.StdinPath = Pattern(j.WorkDir, discardNone(j.StdinPath))
	return nil
}

// detachedFiles keeps the output of each task and restart apart, as a node's spool does.
const detachedFiles = "muster-%j/run%r-task%t"

// nameDetachedFiles gives output files to a job that no terminal follows. A node keeps spooled output only for a while.
func nameDetachedFiles(j *job) error {
	switch isDetached := j.options.Has("detach"); {
	case !isDetached && j.StdoutPath != "":
		return refused("--output needs --detach; without it, redirect the command's output")
	case isDetached && j.StdoutPath == "":
		j.StdoutPath, j.StderrPath = detachedFiles+".out", detachedFiles+".err"
	}
	return nil
}

// bindGPUsPerTask makes --gpus-per-task imply a binding, unless --gpu-bind chooses another.
func bindGPUsPerTask(j *job) error {
	j.TaskOptions.BindGpusPerTask = j.Resources.GpusPerTask > 0 && j.TaskOptions.GpuBind == ""
	return nil
}

func warnOfEarlySignal(j *job) error {
	if j.WarnSignal != nil && j.TimeLimitS != 0 && j.TimeLimitS <= j.WarnSignal.LeadS {
		j.warn("--signal=%s is due at the very start with --time=%s, before a program can be ready for it",
			j.options.Text("signal"), j.options.Text("time"))
	}
	return nil
}

// fillRecovery reads the options of package recovery. A job that is attached to its command restarts only on request.
func fillRecovery(j *job) error {
	attached := !j.caller.Command.isIn(batchCommands) && !j.options.Has("detach")
	mode := recovery.Usual
	switch {
	case !j.Requeue && j.AutomaticRecovery:
		return refused("%s restarts the job, and --no-requeue forbids it: leave one out", j.caller.Command.spell("requeue"))
	case !j.Requeue:
		mode = recovery.Never
	case attached && !j.AutomaticRecovery:
		mode = recovery.OnRequest
		j.Requeue = false
	}
	for _, o := range recovery.Options {
		for _, text := range j.options.All(o.Name) {
			if _, err := toUTF8(&row{name: o.Name}, text); err != nil {
				return err
			}
		}
	}
	file, err := loadPolicy(j)
	if err == nil {
		err = recovery.Fill(j.JobSpec, mode, file, j.options.All)
	}
	if err != nil {
		return refused("%v", err)
	}
	hang := j.Recovery.GetHang()
	hasPattern := hang.GetFailurePattern() != "" || hang.GetProgressPattern() != "" && hang.ProgressPattern != "none"
	if attached && hasPattern && hang.File == "" {
		return refused("patterns are read from a batch job's output files: use sbatch, or name a log with --progress-file")
	}
	return nil
}

// loadPolicy returns nil without --policy.
func loadPolicy(j *job) (*recovery.PolicyFile, error) {
	switch {
	case !j.options.Has("policy"):
		return nil, nil
	case j.caller.PolicyText != "":
		return recovery.ParsePolicy(j.options.Text("policy"), j.caller.PolicyText)
	case j.caller.Remote:
		return nil, errors.New("--policy names a file that the controller cannot read; send its contents in JobSubmission.policy_text")
	}
	return recovery.LoadPolicy(j.caller.Dir, j.options.Text("policy"))
}
