package admission

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// MaxRuns bounds the index ranges of one record, which is rewritten whenever an element leaves it, to about 30 KiB. More get another record.
const MaxRuns = 2000

// maxListed bounds the names in lists of a request, which are searched linearly, to twice the largest planned cluster.
const maxListed = 20_000

// ValidateSpec says what is wrong with a specification whatever is free at the moment, or returns nil; and what its user should
// know although it is accepted. Apply refuses what it refuses, so a server may call it first, with any view. It does not look at
// blobs: their contents may not be there yet. From level.PlannerDecidesFit it does not compare the request with the nodes either:
// servers ask the planner (control.CheckFit).
func ValidateSpec(v *state.View, spec *apiv1.JobSpec, owner *apiv1.Principal) (*apiv1.ErrorDetail, []string) {
	if refusal := CheckFields(spec); refusal != nil {
		return refusal, nil
	}
	if refusal := cmp.Or(checkTimeMin(spec), notify.CheckMail(spec), checkEvaluation(spec.Evaluation)); refusal != nil {
		return refusal, nil
	}
	if refusal := CheckRequest(spec.Resources); refusal != nil {
		return refusal, nil
	}
	if refusal := checkAsked(v, spec.Resources); refusal != nil {
		return refusal, nil
	}
	if v.Level() >= level.Launch {
		if refusal := checkJobLaunch(spec, access.IsOperator(v, owner), v.Level()); refusal != nil {
			return refusal, nil
		}
	}
	if refusal := recovery.CheckSpec(spec); refusal != nil {
		return refusal, nil
	}
	if refusal := reservations.CheckWanted(v, spec, owner); refusal != nil {
		return refusal, nil
	}
	if spec.Priority != 0 && !access.IsOperator(v, owner) {
		return txn.Refuse("PERMISSION_DENIED", "priority", "only an operator can set a priority; submit without one"), nil
	}
	if refusal := checkOperatorFields(v, spec, owner); refusal != nil {
		return refusal, nil
	}
	if refusal := checkAccess(v, spec, owner); refusal != nil {
		return refusal, nil
	}
	candidates, refusal := records.CandidatePartitions(v, spec)
	if refusal != nil {
		return refusal, nil
	}
	if refusal := checkComponents(v, spec, owner, candidates[0]); refusal != nil {
		return refusal, nil
	}
	if refusal := checkArray(v, spec); refusal != nil {
		return refusal, nil
	}
	if refusal := CheckDeadline(v, spec); refusal != nil {
		return refusal, nil
	}
	refusal, warnings := CheckDependencies(v, spec.Dependencies)
	if refusal != nil {
		return refusal, nil
	}
	warnings = append(warnings, notify.MailWarnings(v, spec)...)
	if spec.Nice < 0 && !access.IsOperator(v, owner) {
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

// CheckFields checks what can be seen in the specification alone.
func CheckFields(spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if spec == nil {
		return txn.Refuse("SPEC_INVALID", "spec", "the job has no specification")
	}
	switch spec.Kind {
	case apiv1.JobKind_JOB_KIND_BATCH:
		if spec.ScriptBlob == "" {
			return txn.Refuse("SCRIPT_MISSING", "script", "a batch job needs a script")
		}
	case apiv1.JobKind_JOB_KIND_RUN:
		if len(spec.Args) == 0 {
			return txn.Refuse("COMMAND_MISSING", "args", "there is no command to run")
		}
	case apiv1.JobKind_JOB_KIND_ALLOCATION:
	default:
		return txn.Refuse("SPEC_INVALID", "kind", "the job has no kind: batch, run or allocation")
	}
	for _, f := range []struct {
		name, value string
		limit       int
	}{
		{"name", spec.Name, bounds.MaxNameBytes}, {"comment", spec.Comment, bounds.MaxNameBytes}, {"account", spec.Account, bounds.MaxNameBytes},
		{"qos", spec.Qos, bounds.MaxNameBytes}, {"wckey", spec.Wckey, bounds.MaxNameBytes}, {"submit_host", spec.SubmitHost, bounds.MaxNameBytes},
		{"work_dir", spec.WorkDir, bounds.MaxPathBytes}, {"stdin", spec.StdinPath, bounds.MaxPathBytes}, {"stdout", spec.StdoutPath, bounds.MaxPathBytes},
		{"stderr", spec.StderrPath, bounds.MaxPathBytes}, {"command_line", spec.CommandLine, bounds.MaxPathBytes},
		{"admin_comment", spec.AdminComment, bounds.MaxNameBytes}, {"extra", spec.Extra, bounds.MaxNameBytes},
	} {
		if refusal := bounds.CheckText(f.name, f.value, f.limit); refusal != nil {
			return refusal
		}
	}
	if !strings.HasPrefix(spec.WorkDir, "/") {
		return txn.Refuse("WORK_DIR_INVALID", "work_dir", "the working directory %q is not an absolute path", spec.WorkDir)
	}
	if refusal := checkSubmitMounts(spec.SubmitMounts); refusal != nil {
		return refusal
	}
	if spec.BeginTime != nil && spec.BeginTime.CheckValid() != nil {
		return txn.Refuse("SPEC_INVALID", "begin_time", "the begin time is not a time")
	}
	for _, sha := range []string{spec.ScriptBlob, spec.EnvironmentBlob} {
		if sha != "" && !bounds.IsSHA256(sha) {
			return txn.Refuse("BLOB_INVALID", "blob "+sha, "%q is not a SHA-256 in lower-case hexadecimal", sha)
		}
	}
	return bounds.CheckArgs(spec.Args)
}

// CheckRequest checks that a resource request does not contradict itself.
func CheckRequest(r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	bad := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("REQUEST_INVALID", "resources", sentence, args...)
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
		return bad("asks for a total of %d GPUs, which is not a multiple of %d per task", r.GetGpusTotal(), r.GetGpusPerTask())
	}
	if r.GetMemoryPerGpuMb() > 0 && !asksGPUs(r) {
		return bad("asks for %d MiB of memory per GPU and for no GPU; ask for GPUs, or for memory per node or per CPU", r.GetMemoryPerGpuMb())
	}
	need := shape.Of(r)
	if need.Tasks > shape.MaxTasks || need.NodesMin > maxListed {
		return txn.Refuse("TOO_MANY", "resources", "asks for %s", cmp.Or(
			txn.DescribeExcess("%d tasks", need.Tasks, shape.MaxTasks),
			txn.DescribeExcess("%d nodes", need.NodesMin, maxListed),
		))
	}
	if r.GetNodesMax() > 0 && len(r.GetNodeList()) > int(r.GetNodesMax()) {
		return bad("names %d nodes and asks for at most %d", len(r.GetNodeList()), r.GetNodesMax())
	}
	if need.PerNode > 0 && r.GetNodesMax() > 0 && need.Tasks > need.PerNode*need.NodesMax {
		return bad("asks for %d tasks, %d on each of at most %d nodes", need.Tasks, need.PerNode, need.NodesMax)
	}
	if len(r.GetNodeList()) > maxListed || len(r.GetExclude()) > maxListed {
		return txn.Refuse("TOO_MANY", "resources", "lists more than %d nodes", maxListed)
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

// checkNames checks that nodes named by a request can exist.
func checkNames(v *state.View, r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	for _, name := range slices.Concat(r.GetNodeList(), r.GetExclude()) {
		if v.RemovedNode(name) != nil {
			if slices.Contains(r.GetNodeList(), name) {
				return txn.Refuse("NODE_UNKNOWN", "node "+name, "node %s was removed from the cluster", name)
			}
			continue // Scripts that exclude it keep working.
		}
		if v.NodeByName(name) == nil && v.NodeCount() > 0 && !v.NodeConfigured(name) {
			return txn.Refuse("NODE_UNKNOWN", "node "+name, "node %s does not exist", name)
		}
	}
	return nil
}

// checkPartition says why a partition does not take a job.
func checkPartition(v *state.View, spec *apiv1.JobSpec, p *apiv1.Partition) *apiv1.ErrorDetail {
	limit := LeastTime(spec)
	if p.MaxTimeS != 0 && limit != 0 && limit > p.MaxTimeS {
		return txn.Refuse("TIME_LIMIT_INVALID", "partition "+p.Name, "asks for %s; partition %s allows %s", txn.FormatDuration(limit), p.Name, txn.FormatDuration(p.MaxTimeS))
	}
	if v.Level() >= level.PlannerDecidesFit {
		return nil
	}
	return estimateCapacity(v, spec, p)
}

// checkArray says what is wrong with the array of a specification.
func checkArray(v *state.View, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if spec.Array == "" {
		if spec.ArrayThrottle != 0 {
			return txn.Refuse("ARRAY_INVALID", "array", "%d elements may run at a time, but the job is no array", spec.ArrayThrottle)
		}
		return nil
	}
	if spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return txn.Refuse("ARRAY_INVALID", "array", "only batch jobs can be arrays")
	}
	set, err := indexes.Read(spec.Array)
	if err != nil {
		return txn.Refuse("ARRAY_INVALID", "array", "the array %.100q can't be read: %s", spec.Array, err)
	}
	if most := v.Settings().MaxArraySize; set.Last() >= most {
		return txn.Refuse("ARRAY_INVALID", "array", "the array has the index %d; the highest that this cluster allows is %d (max_array_size)", set.Last(), most-1)
	}
	if set.Runs() > MaxRuns {
		return txn.Refuse("ARRAY_INVALID", "array", "the array has %d separate ranges of indexes; at most %d are possible: number the elements from 0 on", set.Runs(), MaxRuns)
	}
	return nil
}

// checkOperatorFields refuses a submission with fields that only operators set.
func checkOperatorFields(v *state.View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	if (spec.AdminComment != "" || spec.SiteFactor != 0) && !access.IsOperator(v, owner) {
		return txn.Refuse("PERMISSION_DENIED", "spec", "only an operator can set admin_comment or site_factor; submit without them")
	}
	return nil
}

func checkSubmitMounts(points []string) *apiv1.ErrorDetail {
	if !bounds.AreStoragePaths(points) {
		return txn.Refuse("SPEC_INVALID", "submit_mounts", "submit_mounts takes at most %d absolute paths of at most %d bytes", bounds.MaxStoragePaths, bounds.MaxPathBytes)
	}
	return nil
}
