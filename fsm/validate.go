package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/shape"
)

const (
	// maxPathBytes bounds paths and patterns of a specification to Linux's PATH_MAX.
	maxPathBytes = 4096
	// maxArgsBytes bounds all arguments of a specification together to half a log entry.
	maxArgsBytes = 128 << 10
	// maxListed bounds the names in lists of a request, which are searched linearly, to twice the largest planned cluster.
	maxListed = 20_000
)

// ValidateSpec says what is wrong with a specification whatever is free at the moment, or returns nil; and what its user should
// know although it is accepted. Apply refuses what it refuses, so a server may call it first, with any view. It does not look at
// blobs: their contents may not be there yet. From level.PlannerDecidesFit it does not compare the request with the nodes either:
// servers ask the planner (control.CheckFit).
func ValidateSpec(v *View, spec *apiv1.JobSpec, owner *apiv1.Principal) (*apiv1.ErrorDetail, []string) {
	if refusal := checkFields(spec); refusal != nil {
		return refusal, nil
	}
	if refusal := cmp.Or(checkTimeMin(spec), checkMail(spec)); refusal != nil {
		return refusal, nil
	}
	if refusal := checkRequest(spec.Resources); refusal != nil {
		return refusal, nil
	}
	if refusal := checkAsked(v, spec.Resources); refusal != nil {
		return refusal, nil
	}
	if v.Level() >= level.Launch {
		if refusal := checkJobLaunch(spec, IsOperator(v, owner), v.Level()); refusal != nil {
			return refusal, nil
		}
	}
	if refusal := recovery.CheckSpec(spec); refusal != nil {
		return refusal, nil
	}
	if refusal := checkWanted(v, spec, owner); refusal != nil {
		return refusal, nil
	}
	if spec.Priority != 0 && !IsOperator(v, owner) {
		return refuse("PERMISSION_DENIED", "priority", "only an operator can set a priority; submit without one"), nil
	}
	if refusal := checkOperatorFields(v, spec, owner); refusal != nil {
		return refusal, nil
	}
	if refusal := checkAccess(v, spec, owner); refusal != nil {
		return refusal, nil
	}
	candidates, refusal := candidatePartitions(v, spec)
	if refusal != nil {
		return refusal, nil
	}
	if refusal := checkArray(v, spec); refusal != nil {
		return refusal, nil
	}
	if refusal := checkDeadline(v, spec); refusal != nil {
		return refusal, nil
	}
	refusal, warnings := checkDependencies(v, spec.Dependencies)
	if refusal != nil {
		return refusal, nil
	}
	warnings = append(warnings, mailWarnings(v, spec)...)
	if spec.Nice < 0 && !IsOperator(v, owner) {
		warnings = append(warnings, "a negative nice value is for operators; it is ignored")
	}
	for _, r := range shape.Components(spec.Resources) {
		if refusal := checkNames(v, r); refusal != nil {
			return refusal, nil
		}
	}
	var first *apiv1.ErrorDetail
	possible, open, general := false, false, len(warnings)
	for _, p := range candidates {
		before := len(warnings)
		why := admitted(v, p, spec, owner)
		if why == nil {
			why = checkPartition(v, spec, p)
		}
		if why == nil {
			possible = true
		} else if first == nil {
			first = why
		}
		need := shape.Of(spec.Resources)
		if p.MaxNodes != 0 && need.NodesMin > uint64(p.MaxNodes) {
			warnings = append(warnings, fmt.Sprintf("partition %s allows %d nodes for a job and this one asks for %d: it waits until that changes",
				p.Name, p.MaxNodes, need.NodesMin))
		}
		if p.Down {
			warnings = append(warnings, fmt.Sprintf("partition %s is down: the job waits until it is up", p.Name))
		}
		open = open || why == nil && len(warnings) == before
	}
	if open && v.Level() >= level.LimitsPerPartition { // It need not wait for the others.
		warnings = warnings[:general]
	}
	if !possible {
		return first, nil
	}
	return nil, warnings
}

// checkFields checks what can be seen in the specification alone.
func checkFields(spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if spec == nil {
		return refuse("SPEC_INVALID", "spec", "the job has no specification")
	}
	switch spec.Kind {
	case apiv1.JobKind_JOB_KIND_BATCH:
		if spec.ScriptBlob == "" {
			return refuse("SCRIPT_MISSING", "script", "a batch job needs a script")
		}
	case apiv1.JobKind_JOB_KIND_RUN:
		if len(spec.Args) == 0 {
			return refuse("COMMAND_MISSING", "args", "there is no command to run")
		}
	case apiv1.JobKind_JOB_KIND_ALLOCATION:
	default:
		return refuse("SPEC_INVALID", "kind", "the job has no kind: batch, run or allocation")
	}
	for _, f := range []struct {
		name, value string
		limit       int
	}{
		{"name", spec.Name, maxNameBytes}, {"comment", spec.Comment, maxNameBytes}, {"account", spec.Account, maxNameBytes},
		{"qos", spec.Qos, maxNameBytes}, {"wckey", spec.Wckey, maxNameBytes}, {"submit_host", spec.SubmitHost, maxNameBytes},
		{"work_dir", spec.WorkDir, maxPathBytes}, {"stdin", spec.StdinPath, maxPathBytes}, {"stdout", spec.StdoutPath, maxPathBytes},
		{"stderr", spec.StderrPath, maxPathBytes}, {"command_line", spec.CommandLine, maxPathBytes},
		{"admin_comment", spec.AdminComment, maxNameBytes}, {"extra", spec.Extra, maxNameBytes},
	} {
		if refusal := checkText(f.name, f.value, f.limit); refusal != nil {
			return refusal
		}
	}
	if !strings.HasPrefix(spec.WorkDir, "/") {
		return refuse("WORK_DIR_INVALID", "work_dir", "the working directory %q is not an absolute path", spec.WorkDir)
	}
	if refusal := checkSubmitMounts(spec.SubmitMounts); refusal != nil {
		return refusal
	}
	if spec.BeginTime != nil && spec.BeginTime.CheckValid() != nil {
		return refuse("SPEC_INVALID", "begin_time", "the begin time is not a time")
	}
	for _, sha := range []string{spec.ScriptBlob, spec.EnvironmentBlob} {
		if sha != "" && !validSHA(sha) {
			return refuse("BLOB_INVALID", "blob "+sha, "%q is not a SHA-256 in lower-case hexadecimal", sha)
		}
	}
	return checkArgs(spec.Args)
}

func checkText(name, value string, limit int) *apiv1.ErrorDetail {
	if len(value) > limit {
		return refuse("TOO_LONG", name, "the %s has %d bytes; at most %d are allowed", name, len(value), limit)
	}
	if strings.ContainsRune(value, 0) {
		return refuse("SPEC_INVALID", name, "the %s contains a zero byte", name)
	}
	return nil
}

func checkArgs(args []string) *apiv1.ErrorDetail {
	size := 0
	for _, a := range args {
		size += len(a) + 1
	}
	if size > maxArgsBytes {
		return refuse("TOO_LONG", "args", "the arguments have %d bytes; at most %d are allowed", size, maxArgsBytes)
	}
	return nil
}

// checkRequest checks that a resource request does not contradict itself.
func checkRequest(r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	bad := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return refuse("REQUEST_INVALID", "resources", sentence, args...)
	}
	if r.GetNodesMax() != 0 && r.GetNodesMin() > r.GetNodesMax() {
		return bad("asks for at least %d and at most %d nodes", r.GetNodesMin(), r.GetNodesMax())
	}
	if refusal := checkByDevice(r); refusal != nil {
		return refusal
	}
	memory := 0
	for _, given := range []bool{
		r.GetMemoryPerNodeMb() > 0, r.GetMemoryPerCpuMb() > 0, r.GetMemoryPerGpuMb() > 0, r.GetMemoryAll(),
	} {
		if given {
			memory++
		}
	}
	if memory > 1 {
		return bad("asks for memory in %d ways at once: per node, per CPU and per GPU exclude each other", memory)
	}
	if r.GetGpusPerTask() > 0 && r.GetNtasks() == 0 && r.GetGpusTotal() == 0 && r.GetNtasksPerNode() == 0 && len(r.GetTaskNodes()) == 0 {
		return bad("asks for %d GPUs per task without a number of tasks or of GPUs; give one of them", r.GetGpusPerTask())
	}
	if r.GetGpusPerTask() > 0 && r.GetGpusTotal()%r.GetGpusPerTask() != 0 {
		return bad("asks for %d GPUs in all and %d per task, which does not divide it", r.GetGpusTotal(), r.GetGpusPerTask())
	}
	if r.GetMemoryPerGpuMb() > 0 && !asksGPUs(r) {
		return bad("asks for %d MiB of memory per GPU and for no GPU; ask for GPUs, or for memory per node or per CPU", r.GetMemoryPerGpuMb())
	}
	need := shape.Of(r)
	if need.Tasks > shape.MaxTasks || need.NodesMin > maxListed {
		return refuse("TOO_MANY", "resources", "asks for %d tasks on %d nodes; at most %d tasks on %d nodes are possible",
			need.Tasks, need.NodesMin, shape.MaxTasks, maxListed)
	}
	if r.GetNodesMax() > 0 && len(r.GetNodeList()) > int(r.GetNodesMax()) {
		return bad("names %d nodes and asks for at most %d", len(r.GetNodeList()), r.GetNodesMax())
	}
	if need.PerNode > 0 && r.GetNodesMax() > 0 && need.Tasks > need.PerNode*need.NodesMax {
		return bad("asks for %d tasks, %d on each of at most %d nodes", need.Tasks, need.PerNode, need.NodesMax)
	}
	if len(r.GetNodeList()) > maxListed || len(r.GetExclude()) > maxListed {
		return refuse("TOO_MANY", "resources", "lists more than %d nodes", maxListed)
	}
	for _, name := range r.GetNodeList() {
		if slices.Contains(r.GetExclude(), name) {
			return bad("asks for node %s and excludes it", name)
		}
	}
	return nil
}

// asksGPUs reports whether a request asks for accelerators in any way.
func asksGPUs(r *apiv1.ResourceRequest) bool {
	need := shape.Of(r)
	return need.GPUsPerNode > 0 || need.GPUsTotal > 0 || need.GPUsPerTask > 0
}

// candidatePartitions returns the partitions a job may go to.
func candidatePartitions(v *View, spec *apiv1.JobSpec) ([]*apiv1.Partition, *apiv1.ErrorDetail) {
	if len(spec.Partitions) == 0 {
		if p := v.DefaultPartition(); p != nil {
			return []*apiv1.Partition{p}, nil
		}
		return nil, refuse("PARTITION_MISSING", "partition", "there is no default partition; name one of: %s", partitionNames(v))
	}
	var candidates []*apiv1.Partition
	for _, name := range spec.Partitions {
		p := v.Partition(name)
		if p == nil {
			return nil, unknownPartition(v, name)
		}
		candidates = append(candidates, p)
	}
	return candidates, nil
}

func unknownPartition(v *View, name string) *apiv1.ErrorDetail {
	return refuse("PARTITION_UNKNOWN", "partition "+name, "partition %s does not exist; partitions: %s", name, partitionNames(v))
}

func partitionNames(v *View) string {
	var names []string
	for _, p := range v.Configuration().GetPartitions() {
		names = append(names, p.Name)
	}
	return strings.Join(names, ", ")
}

// checkNames checks that nodes named by a request can exist.
func checkNames(v *View, r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	for _, name := range slices.Concat(r.GetNodeList(), r.GetExclude()) {
		if v.RemovedNode(name) != nil {
			if slices.Contains(r.GetNodeList(), name) {
				return refuse("NODE_UNKNOWN", "node "+name, "node %s was removed from the cluster", name)
			}
			continue // Scripts that exclude it keep working.
		}
		if v.NodeByName(name) == nil && v.NodeCount() > 0 && !v.NodeConfigured(name) {
			return refuse("NODE_UNKNOWN", "node "+name, "node %s does not exist", name)
		}
	}
	return nil
}

// checkPartition says why a partition does not take a job.
func checkPartition(v *View, spec *apiv1.JobSpec, p *apiv1.Partition) *apiv1.ErrorDetail {
	limit := leastTime(spec)
	if p.MaxTimeS != 0 && limit != 0 && limit > p.MaxTimeS {
		return refuse("TIME_LIMIT_INVALID", "partition "+p.Name, "asks for %s; partition %s allows %s", duration(limit), p.Name, duration(p.MaxTimeS))
	}
	if v.Level() >= level.PlannerDecidesFit {
		return nil
	}
	return estimateCapacity(v, spec, p)
}

// duration writes seconds for people.
func duration(s uint32) string {
	switch {
	case s == Unlimited:
		return "no time limit"
	case s%3600 == 0:
		return fmt.Sprintf("%d hours", s/3600)
	case s%60 == 0:
		return fmt.Sprintf("%d minutes", s/60)
	default:
		return fmt.Sprintf("%d seconds", s)
	}
}
