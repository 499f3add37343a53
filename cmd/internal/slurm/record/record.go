// Package record says in Slurm's words what is known of jobs and steps: the values that squeue, scontrol and sacct
// show, whatever the layout.
//
// Invariants: a value that Muster does not have is written as Slurm writes its absence; nothing is invented. Times are
// relative to the state time of the answer, not to the local clock.
//
// It is called by the commands of cmd/internal/slurm. It never asks the cluster.
package record

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/suspension"
)

// BatchStep is the id of the step in which the batch script runs.
const BatchStep = 4294967291

// Names translates ids of users and groups.
type Names interface {
	// UserName returns the name of a user id.
	UserName(uid uint32) string
	// GroupName returns the name of a group id.
	GroupName(gid uint32) string
}

// Row is a job, or a step of it, to be shown.
type Row struct {
	// Job is always set.
	Job *apiv1.Job
	// Step is set for rows about steps.
	Step *apiv1.Step
	// Partition replaces the job's partition in rows for each candidate; empty otherwise.
	Partition string
	// Some are the elements of an array that the row is about, if not all of the job's record.
	Some string
	// Component names the component of a heterogeneous job that the row is about: "288+1"; empty for other jobs.
	Component string
	// Offset is the number of that component, from 0.
	Offset uint32
	// View is what rows of one listing share.
	View *View
}

// View is what rows of one listing share.
type View struct {
	// Names translates ids.
	Names Names
	// Now is the state time of the answer.
	Now time.Time
	// Cluster is the cluster's name.
	Cluster string
	// Raw leaves sizes in MiB (--noconvert).
	Raw bool
	// ExpandsPatterns expands all letters of file names, also those that depend on the task (--expand-patterns).
	ExpandsPatterns bool
	// Starts has when and where waiting jobs are expected to begin, by id.
	Starts map[uint32]*apiv1.ExpectedStart
	// Reservations has, by id, in which reservation jobs run whose request does not tell.
	Reservations map[uint32]string
	// Steps has the running steps of jobs, by id, without batch scripts.
	Steps map[uint32][]*apiv1.Step
	// Settings are the cluster's; nil stands for the defaults.
	Settings *apiv1.Settings
	// Times is how points in time are written.
	Times value.TimeFormat
	// IndexListLength bounds the list of an array's elements, in characters; 0 stands for the default.
	IndexListLength int
	// Partitions summarizes the nodes of each partition; nil if no listed job needs that.
	Partitions map[string]*PartitionNodes
	// PriorityTiers has each partition's, by name; nil unless rows are sorted by priority across partitions.
	PriorityTiers map[string]uint32
	// Maintenance has the MAINT reservations; nil if no listed job waits for nodes.
	Maintenance []*apiv1.Reservation
	// DefaultMemoryPerCPU is each partition's default in MiB; nil if it was not read.
	DefaultMemoryPerCPU map[string]uint64
	// Arrays has the ids of the arrays on which listed jobs depend.
	Arrays map[uint32]bool
}

// At converts a moment; the zero time stands for "not set".
func At(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime().In(time.Local)
}

// Pending tells whether the job waits.
func (r *Row) Pending() bool { return r.Job.GetStatus().GetState() == apiv1.JobState_JOB_STATE_PENDING }

// State is the job's state.
func (r *Row) State() value.State { return value.StateOf(r.Job.GetStatus()) }

// ID is the job's id.
func (r *Row) ID() string { return strconv.FormatUint(uint64(r.Job.GetId()), 10) }

// StepName is a step's id as Slurm writes it: "batch", or its number.
func StepName(id uint32) string {
	if id == BatchStep {
		return "batch"
	}
	return strconv.FormatUint(uint64(id), 10)
}

// StepTitle is a step's name: that of its program, or "batch".
func StepTitle(step *apiv1.Step) string {
	if step.GetId() == BatchStep {
		return "batch"
	}
	return step.GetSpec().GetName()
}

// PartitionName is where the job runs or would run.
func (r *Row) PartitionName() string {
	if r.Partition != "" {
		return r.Partition
	}
	if r.Pending() && len(r.Job.GetSpec().GetPartitions()) > 1 {
		return strings.Join(r.Job.GetSpec().GetPartitions(), ",")
	}
	return r.Job.GetStatus().GetPartition()
}

// User is the owner's name.
func (r *Row) User() string {
	if name := r.Job.GetOwner().GetUser(); name != "" {
		return name
	}
	return r.View.Names.UserName(r.Job.GetOwner().GetUid())
}

// Group is the owner's group.
func (r *Row) Group() string { return r.View.Names.GroupName(r.Job.GetOwner().GetGid()) }

// Start is when the job started; of a waiting job, when it asked to begin.
func (r *Row) Start() time.Time {
	if r.Pending() {
		if at := r.View.Starts[r.Job.GetId()].GetStartTime(); at != nil {
			return At(at)
		}
		return At(r.Job.GetSpec().GetBeginTime())
	}
	return At(r.Job.GetStatus().GetStartTime())
}

// PlannedNodes are those on which a job that waits is expected to begin; empty if that is not known.
func (r *Row) PlannedNodes() string {
	if !r.Pending() {
		return ""
	}
	return r.View.Starts[r.Job.GetId()].GetNodeList()
}

// LimitSeconds is the time limit in force; ok is false if there is none. A job with only a deadline may run until then.
func (r *Row) LimitSeconds() (seconds int64, ok bool) {
	limit := cmp.Or(r.Job.GetStatus().GetTimeLimitS(), r.Job.GetSpec().GetTimeLimitS())
	if limit != value.Unlimited && limit != 0 {
		return int64(limit), true
	}
	deadline := At(r.Job.GetSpec().GetDeadline())
	if deadline.IsZero() {
		return int64(limit), false
	}
	start := r.Start()
	if start.IsZero() {
		start = r.View.Now
	}
	return max(0, int64((deadline.Sub(start)-r.Suspended())/time.Second)), true
}

// End is when the job ended, or will at the latest; zero if that is not known.
func (r *Row) End() time.Time {
	if value.Ended(r.Job.GetStatus().GetState()) {
		return At(r.Job.GetStatus().GetEndTime())
	}
	start := r.Start()
	limit, ok := r.LimitSeconds()
	graceEnd := r.graceEnd()
	if start.IsZero() || !ok {
		return graceEnd
	}
	end := start.Add(time.Duration(limit)*time.Second + r.Suspended())
	if !graceEnd.IsZero() && graceEnd.Before(end) {
		return graceEnd
	}
	return end
}

// Suspended is for how long the current or last attempt was suspended.
func (r *Row) Suspended() time.Duration {
	if r.Pending() {
		return 0
	}
	return suspension.Total(r.Job.GetStatus().GetSuspension(), r.View.Now)
}

// SuspendedSince is since when the job is suspended, and for how many seconds it ran before; zero if it is not.
func (r *Row) SuspendedSince() (time.Time, int64) {
	if s := r.Job.GetStatus().GetSuspension(); suspension.Holds(s) {
		return At(s.Since), r.Used()
	}
	return time.Time{}, 0
}

// Used is for how long the current or last attempt has run, in seconds.
func (r *Row) Used() int64 {
	elapsed, _ := suspension.JobElapsed(r.Job.GetStatus(), r.Job.GetStatus().GetState(), r.View.Now)
	return int64(elapsed / time.Second)
}

// StepUsed is for how long the row's step has run, in seconds.
func (r *Row) StepUsed() int64 {
	return int64(suspension.Elapsed(suspension.OfStep(r.Step, r.Job.GetStatus()), r.View.Now) / time.Second)
}

// TimeLimit writes the limit with the given form of durations.
func (r *Row) TimeLimit(form func(int64) string) string {
	limit, ok := r.LimitSeconds()
	if !ok {
		return "UNLIMITED"
	}
	return form(limit)
}

// TimeLeft is what the limit leaves, or the grace period of a job that is being preempted.
func (r *Row) TimeLeft() string {
	if !r.graceEnd().IsZero() {
		return value.Elapsed(max(0, int64(r.End().Sub(r.View.Now)/time.Second)))
	}
	limit, ok := r.LimitSeconds()
	if !ok {
		return "UNLIMITED"
	}
	return value.Elapsed(max(0, limit-r.Used()))
}

// Nodes is how many nodes the job has, or asks for at least.
func (r *Row) Nodes() uint32 {
	if n := r.Job.GetStatus().GetNumNodes(); n > 0 && !r.Pending() {
		return n
	}
	if r.composed() {
		return total(r, (*Row).Nodes)
	}
	ask := r.Job.GetSpec().GetResources()
	n := cmp.Or(ask.GetNodesMin(), uint32(len(ask.GetNodeList())), 1)
	if per := ask.GetNtasksPerNode(); per > 0 {
		n = max(n, (ask.GetNtasks()+per-1)/per)
	}
	return max(n, r.fewestNodes())
}

// Tasks is how many tasks the job has or asks for.
func (r *Row) Tasks() uint32 {
	if n := r.Job.GetStatus().GetNumTasks(); n > 0 && !r.Pending() {
		return n
	}
	if r.composed() {
		return total(r, (*Row).Tasks)
	}
	ask := r.Job.GetSpec().GetResources()
	switch {
	case ask.GetNtasks() > 0:
		return ask.GetNtasks()
	case ask.GetNtasksPerNode() > 0:
		return ask.GetNtasksPerNode() * r.Nodes()
	case ask.GetNtasksPerGpu() > 0:
		return ask.GetNtasksPerGpu() * r.namedGPUs()
	case ask.GetGpusPerTask() > 0 && ask.GetGpusTotal() > 0:
		return max(1, ask.GetGpusTotal()/ask.GetGpusPerTask())
	}
	return r.Nodes()
}

// CPUsPerTask is what each task asks for.
func (r *Row) CPUsPerTask() uint32 { return max(1, r.Job.GetSpec().GetResources().GetCpusPerTask()) }

// CPUs is how many CPUs the job has or asks for.
func (r *Row) CPUs() uint32 {
	if n := r.Job.GetStatus().GetNumCpus(); n > 0 && !r.Pending() {
		return n
	}
	if r.composed() {
		return total(r, (*Row).CPUs)
	}
	return r.askedCPUs()
}

func (r *Row) askedCPUs() uint32 {
	if ask := r.Job.GetSpec().GetResources(); ask.GetOvercommit() && ask.GetCpusPerGpu() == 0 { // The tasks of a node share one CPU.
		return r.Nodes()
	}
	return max(r.Tasks()*r.CPUsPerTask(), r.GPUs()*r.Job.GetSpec().GetResources().GetCpusPerGpu(), r.Nodes()*max(1, r.Job.GetSpec().GetResources().GetMinCpusPerNode()))
}

// MinCPUs is what it asks for on each node at least.
func (r *Row) MinCPUs() uint32 {
	ask := r.Job.GetSpec().GetResources()
	return max(ask.GetMinCpusPerNode(), r.CPUsPerTask()*max(1, ask.GetNtasksPerNode()))
}

// NodeList is where it runs or ran; empty while it waits.
func (r *Row) NodeList() string {
	if r.Step != nil {
		return r.Step.GetNodeList()
	}
	if r.Pending() {
		return ""
	}
	return r.Job.GetStatus().GetNodeList()
}

// Reason is why it waits or how it ended.
func (r *Row) Reason() string {
	if waitsForReservedNodes(r.Job.GetStatus()) || r.waitsForMaintenance() {
		return nodesUnavailable
	}
	return cmp.Or(limitReason(r.Job.GetStatus()), value.Reason(r.Job.GetStatus()))
}

// Where is the node list of a job that has one and the reason in brackets otherwise; a failed job shows its reason. One that needs a
// person shows the remedy too.
func (r *Row) Where() string {
	if needed := r.Job.GetStatus().GetIntervention(); needed != nil {
		why := "(" + strings.TrimPrefix(r.DetailedReason()+", ", "None, ") + notation.Printable(needed.Message) + ")"
		if status := r.Job.Status; status.State == apiv1.JobState_JOB_STATE_RUNNING && !status.Completing {
			return r.NodeList() + " " + why
		}
		return why
	}
	switch r.Job.GetStatus().GetState() {
	case apiv1.JobState_JOB_STATE_PENDING, apiv1.JobState_JOB_STATE_FAILED, apiv1.JobState_JOB_STATE_TIMEOUT,
		apiv1.JobState_JOB_STATE_NODE_FAIL, apiv1.JobState_JOB_STATE_OUT_OF_MEMORY, apiv1.JobState_JOB_STATE_BOOT_FAIL,
		apiv1.JobState_JOB_STATE_DEADLINE:
		return "(" + r.DetailedReason() + ")"
	}
	return r.NodeList()
}

// FirstHost is the first node of its placement; empty if it has none.
func (r *Row) FirstHost() string {
	list := r.NodeList()
	if !strings.ContainsAny(list, "[,") {
		return list
	}
	if hosts, err := notation.Expand(list); err == nil && len(hosts) > 0 {
		return hosts[0]
	}
	return list
}

// ExecHost is where its script runs, or from where its command was started.
func (r *Row) ExecHost() string {
	if r.Job.GetSpec().GetKind() != apiv1.JobKind_JOB_KIND_BATCH {
		return r.Job.GetSpec().GetSubmitHost()
	}
	return cmp.Or(r.FirstHost(), "n/a")
}

// Size writes MiB.
func (r *Row) Size(mb uint64) string {
	if r.View.Raw && mb > 0 {
		return strconv.FormatUint(mb, 10) + "M"
	}
	return value.Size(mb)
}

// MinMemory is the memory it asks for on a node, or for a CPU.
func (r *Row) MinMemory() string {
	return r.Size(cmp.Or(r.MemoryPerCPU(), r.Job.GetSpec().GetResources().GetMemoryPerNodeMb()))
}

// gpu writes a number of GPUs as a trackable resource.
func gpu[N uint32 | uint64](kind string, n N) string {
	if n == 0 {
		return ""
	}
	if kind != "" {
		kind += ":"
	}
	return "gres/gpu:" + kind + strconv.FormatUint(uint64(n), 10)
}

// TresPerNode is the devices it asks for on each node; empty if none.
func (r *Row) TresPerNode() string {
	ask := r.Job.GetSpec().GetResources()
	text := gpu(ask.GetGpuType(), ask.GetGpusPerNode())
	for _, g := range ask.GetGres() {
		kind := g.GetType()
		if kind != "" {
			kind += ":"
		}
		text += ",gres/" + g.GetName() + ":" + kind + strconv.FormatUint(uint64(g.GetCount()), 10)
	}
	return strings.TrimPrefix(text, ",")
}

// TresPerJob is the GPUs it asks for in all.
func (r *Row) TresPerJob() string {
	ask := r.Job.GetSpec().GetResources()
	return gpu(ask.GetGpuType(), ask.GetGpusTotal())
}

// TresPerTask is what it asks for each task.
func (r *Row) TresPerTask() string {
	ask := r.Job.GetSpec().GetResources()
	text := gpu(ask.GetGpuType(), ask.GetGpusPerTask())
	if i := strings.LastIndexByte(text, ':'); i >= 0 { // Only in this field does Slurm write the count after "=".
		text = text[:i] + "=" + text[i+1:]
	}
	if ask.GetCpusPerTask() > 0 {
		text = strings.TrimSuffix("cpu="+strconv.FormatUint(uint64(ask.GetCpusPerTask()), 10)+","+text, ",")
	}
	return text
}

// tres writes resources in Slurm's order.
func tres(cpus uint32, memoryMB uint64, nodes, gpus uint32, billing uint64, kind string) string {
	text := "cpu=" + strconv.FormatUint(uint64(cpus), 10)
	if memoryMB > 0 {
		text += ",mem=" + value.Size(memoryMB)
	}
	text += ",node=" + strconv.FormatUint(uint64(nodes), 10)
	if billing > 0 {
		text += ",billing=" + strconv.FormatUint(billing, 10)
	}
	if gpus > 0 {
		text += ",gres/gpu=" + strconv.FormatUint(uint64(gpus), 10)
		if kind != "" {
			text += ",gres/gpu:" + kind + "=" + strconv.FormatUint(uint64(gpus), 10)
		}
	}
	return text
}

// GPUs is how many GPUs it asks for in all.
func (r *Row) GPUs() uint32 {
	if r.composed() {
		return total(r, (*Row).GPUs)
	}
	ask := r.Job.GetSpec().GetResources()
	n := max(r.namedGPUs(), ask.GetGpusPerTask()*r.Tasks())
	if per := ask.GetNtasksPerGpu(); n == 0 && per > 0 {
		return (ask.GetNtasks() + per - 1) / per
	}
	return n
}

// namedGPUs is how many GPUs it asks for whatever its tasks are.
func (r *Row) namedGPUs() uint32 {
	ask := r.Job.GetSpec().GetResources()
	each := ask.GetGpusPerNode()
	for _, g := range ask.GetGres() {
		if g.GetName() == "gpu" {
			each += g.GetCount()
		}
	}
	return max(ask.GetGpusTotal(), each*r.Nodes())
}

// Memory is how many MiB it asks for in all.
func (r *Row) Memory() uint64 {
	if r.composed() {
		return total(r, (*Row).Memory)
	}
	ask := r.Job.GetSpec().GetResources()
	cpus := r.CPUs()
	if ask.GetOneThreadPerCore() { // It has all threads of its cores, and memory for one of each.
		cpus = r.askedCPUs()
	}
	return cmp.Or(r.MemoryPerCPU()*uint64(cpus), ask.GetMemoryPerGpuMb()*uint64(r.GPUs()), ask.GetMemoryPerNodeMb()*uint64(r.Nodes()))
}

// ReqTres is what it asks for.
func (r *Row) ReqTres() string {
	return tres(r.CPUs(), r.Memory(), r.Nodes(), r.GPUs(), uint64(r.CPUs()), r.Job.GetSpec().GetResources().GetGpuType())
}

// AllocTres is what it has or had; empty before its first placement.
func (r *Row) AllocTres() string {
	status := r.Job.GetStatus()
	if r.Pending() || status.GetNumNodes() == 0 {
		return ""
	}
	return tres(status.GetNumCpus(), status.GetMemoryMb(), status.GetNumNodes(), status.GetNumGpus(), r.Billing(),
		r.Job.GetSpec().GetResources().GetGpuType())
}

// Billing is the price of its placement in Slurm's whole units; without prices of the site, its CPUs.
func (r *Row) Billing() uint64 {
	if status := r.Job.GetStatus(); status != nil && status.Price != nil {
		return status.GetPrice() / 1000
	}
	return uint64(r.Job.GetStatus().GetNumCpus())
}

// OverSubscribe tells whether its nodes may be shared.
func (r *Row) OverSubscribe() string {
	switch ask := r.Job.GetSpec().GetResources(); {
	case ask.GetExclusive():
		return "NO"
	case ask.GetExclusiveUser():
		return "USER"
	case ask.GetOversubscribe():
		return "YES"
	}
	return "OK"
}

// Priority is by what it is ordered; a held job has none.
func (r *Row) Priority() uint32 {
	if r.Job.GetStatus().GetHeld() != 0 && r.Pending() {
		return 0
	}
	return r.Job.GetStatus().GetPriority()
}

// Command is what runs.
func (r *Row) Command() string {
	spec := r.Job.GetSpec()
	if spec.GetKind() == apiv1.JobKind_JOB_KIND_RUN && spec.GetCommandLine() == "" && len(spec.GetArgs()) > 0 {
		return spec.GetArgs()[0]
	}
	if spec.GetCommandLine() == "(null)" {
		return ""
	}
	return spec.GetCommandLine()
}

// File expands the patterns of a file name that do not depend on the node: %j %A %x %u %a.
func (r *Row) File(pattern string) string {
	if !strings.Contains(pattern, "%") {
		return pattern
	}
	if r.View != nil && r.View.ExpandsPatterns {
		return r.expandForFirstTask(pattern)
	}
	var b strings.Builder
	for i := 0; i < len(pattern); i++ {
		if pattern[i] != '%' || i+1 == len(pattern) {
			b.WriteByte(pattern[i])
			continue
		}
		i++
		switch pattern[i] {
		case 'j':
			b.WriteString(r.ID())
		case 'A':
			b.WriteString(strconv.FormatUint(uint64(r.ArrayID()), 10))
		case 'x':
			b.WriteString(r.Job.GetSpec().GetName())
		case 'u':
			b.WriteString(r.User())
		case 'a':
			if r.Elements().Count() == 1 {
				b.WriteString(r.Elements().String())
			} else {
				b.WriteString("4294967294")
			}
		default:
			b.WriteByte('%')
			b.WriteByte(pattern[i])
		}
	}
	return b.String()
}

// Stdout is the file of its standard output.
func (r *Row) Stdout() string {
	spec := r.Job.GetSpec()
	switch {
	case spec.GetStdoutPath() != "":
		return r.File(spec.GetStdoutPath())
	case spec.GetKind() == apiv1.JobKind_JOB_KIND_BATCH && spec.GetArray() != "":
		return r.File(strings.TrimSuffix(spec.GetWorkDir(), "/") + "/slurm-%A_%a.out")
	case spec.GetKind() == apiv1.JobKind_JOB_KIND_BATCH:
		return strings.TrimSuffix(spec.GetWorkDir(), "/") + "/slurm-" + r.ID() + ".out"
	}
	return ""
}

// Stderr is the file of its standard error.
func (r *Row) Stderr() string {
	if path := r.Job.GetSpec().GetStderrPath(); path != "" {
		return r.File(path)
	}
	return r.Stdout()
}

// Stdin is the file of its standard input.
func (r *Row) Stdin() string { return r.File(cmp.Or(r.Job.GetSpec().GetStdinPath(), "/dev/null")) }
