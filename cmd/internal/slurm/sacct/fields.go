package sacct

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/suspension"
)

// line is a row: an allocation, an earlier attempt of it, or a step.
type line struct {
	*record.Row
	attempt   *apiv1.Attempt   // an earlier attempt; nil for the last
	from, to  time.Time        // times are cut to these (--truncate); zero if not
	units     byte             // unit of sizes; 0 chooses the one that fits
	used      *apiv1.StepUsage // what the step, or the steps together, used; nil if nobody counted
	gpuUsage  *apiv1.GpuUsage  // the attempt's, for its allocation and its first step; nil if not measured
	noconvert bool
	// isResizing marks the record of a size that the attempt has left.
	isResizing bool
}

// field is a column. As a type of this package, it may be written without the names of its parts.
type field format.Named[*line]

// jobOnly hides a value in the lines of steps.
func jobOnly(f func(*line) string) func(*line) string {
	return func(l *line) string {
		if l.Step != nil {
			return ""
		}
		return f(l)
	}
}

func number(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

func (l *line) id() string { return l.withStep(l.Name()) }

func (l *line) rawID() string { return l.withStep(l.ID()) }

func (l *line) withStep(id string) string {
	if l.Step != nil {
		return id + "." + record.StepName(l.Step.GetId())
	}
	return id
}

func (l *line) title() string {
	if l.Step != nil {
		return record.StepTitle(l.Step)
	}
	return l.Job.GetSpec().GetName()
}

func (l *line) start() time.Time {
	at := time.Time{}
	switch {
	case l.Step != nil:
		at = record.At(l.Step.GetStartTime())
	case l.attempt != nil:
		at = record.At(l.attempt.GetStartTime())
	case !l.Pending():
		at = record.At(l.Job.GetStatus().GetStartTime())
	}
	if !l.from.IsZero() && !at.IsZero() && at.Before(l.from) {
		return l.from
	}
	return at
}

func (l *line) end() time.Time {
	at := time.Time{}
	switch {
	case l.Step != nil:
		at = record.At(l.Step.GetEndTime())
	case l.attempt != nil:
		at = record.At(l.attempt.GetEndTime())
	case value.Ended(l.Job.GetStatus().GetState()):
		at = record.At(l.Job.GetStatus().GetEndTime())
	}
	if !l.to.IsZero() && (at.IsZero() || at.After(l.to)) && !l.start().IsZero() {
		return l.to
	}
	return at
}

// elapsed is for how long it has run, in seconds.
func (l *line) elapsed() int64 {
	switch {
	case l.start().IsZero():
		return 0
	case !l.from.IsZero() || !l.to.IsZero():
		return l.elapsedInWindow()
	case l.Step != nil:
		return l.StepUsed()
	}
	return l.Used()
}

// elapsedInWindow is for --truncate. It is not known whether a suspension lies in the window.
func (l *line) elapsedInWindow() int64 {
	end := l.end()
	if end.IsZero() {
		end = l.View.Now
	}
	return max(0, int64((end.Sub(l.start())-l.suspended())/time.Second))
}

// suspended is for how long it stood still.
func (l *line) suspended() time.Duration {
	if l.Step != nil {
		return suspension.Total(suspension.OfStep(l.Step, l.Job.GetStatus()).GetSuspension(), l.View.Now)
	}
	return l.Suspended()
}

func (l *line) cpus() uint32 {
	if own, _ := record.StepDevices(l.Step); own > 0 {
		return uint32(own)
	}
	switch {
	case l.Step != nil && l.Step.GetId() == record.BatchStep:
		return max(1, l.Job.GetStatus().GetNumCpus()/max(1, l.Job.GetStatus().GetNumNodes()))
	case l.Step != nil:
		return l.Step.GetNumTasks() * max(1, l.Step.GetSpec().GetResources().GetCpusPerTask())
	case l.Pending():
		return 0
	}
	return l.Job.GetStatus().GetNumCpus()
}

func (l *line) nodes() uint32 {
	if l.Step != nil {
		hosts, err := notation.Expand(l.Step.GetNodeList())
		if err != nil {
			return 1
		}
		return uint32(len(hosts))
	}
	return l.Nodes()
}

func (l *line) hosts() string { return cmp.Or(l.NodeList(), "None assigned") }

// size writes MiB in the unit that was asked for.
func (l *line) size(mb uint64) string {
	switch {
	case mb == 0:
		return "0"
	case l.units != 0:
		return inUnit(mb*1024, l.units)
	case l.noconvert:
		return strconv.FormatUint(mb, 10) + "M"
	}
	return value.Size(mb)
}

func (l *line) reqMem() string { return l.size(l.Memory()) }

func (l *line) reservation() string {
	if l.attempt != nil {
		return l.attempt.GetReservation()
	}
	return l.Reservation()
}

func (l *line) segment() string {
	if n := l.Job.GetSpec().GetResources().GetSegment(); n > 0 {
		return number(n)
	}
	return ""
}

// planned is for how long the job waited while it was eligible, in seconds.
func (l *line) planned() int64 {
	from := record.At(l.Job.GetStatus().GetEligibleTime())
	if from.IsZero() {
		return 0
	}
	to := cmp.Or(l.start(), l.end(), l.View.Now)
	return max(0, int64(to.Sub(from)/time.Second))
}

func (l *line) allocTres() string {
	if own, tres := record.StepDevices(l.Step); own > 0 {
		return tres
	}
	if l.Step != nil {
		return fmt.Sprintf("cpu=%d,node=%d", l.cpus(), l.nodes())
	}
	return l.AllocTres()
}

func (l *line) distribution() string {
	if l.Step == nil || l.Step.GetId() == record.BatchStep {
		return ""
	}
	if d := l.Step.GetSpec().GetTaskOptions().GetDistribution(); d == "cyclic" {
		return "Cyclic"
	}
	return "Block"
}

func constant(text string) func(*line) string { return func(*line) string { return text } }

// endedStep writes zero where an ended step has no figure: Slurm has a number for every ended step, and parsers rely on that.
func endedStep(figure func(*line) string, zero string) func(*line) string {
	return func(l *line) string {
		if l.Step.GetEndTime() == nil {
			return figure(l)
		}
		return cmp.Or(figure(l), zero)
	}
}

func empty(*line) string { return "" }

func stamp(f func(*line) time.Time) func(*line) string {
	return func(l *line) string { return l.View.Times.Stamp(f(l), "Unknown") }
}

func spec(f func(*apiv1.JobSpec) string) func(*line) string {
	return func(l *line) string { return f(l.Job.GetSpec()) }
}

// fields are all columns in the order of --helpformat.
var fields = []field{
	{"Account", 10, spec((*apiv1.JobSpec).GetAccount)},
	{"AdminComment", 19, jobOnly(spec((*apiv1.JobSpec).GetAdminComment))},
	{"AllocCPUS", 10, func(l *line) string { return number(l.cpus()) }},
	{"AllocNodes", 10, func(l *line) string {
		if l.NodeList() == "" {
			return "0"
		}
		return number(l.nodes())
	}},
	{"AllocTRES", 10, func(l *line) string { return l.formatTres(l.allocTres()) }},
	{"AssocID", 8, constant("0")},
	{"AveCPU", 10, endedStep((*line).averageCPU, "00:00:00")}, {"AveCPUFreq", 10, endedStep(empty, "0")}, {"AveDiskRead", 14, endedStep(empty, "0")}, {"AveDiskWrite", 14, endedStep(empty, "0")}, {"AvePages", 10, endedStep(empty, "0")},
	{"AveRSS", 10, endedStep((*line).averageRSS, "0")}, {"AveVMSize", 10, endedStep(empty, "0")}, {"BlockID", 16, empty},
	{"Cluster", 10, func(l *line) string { return l.View.Cluster }},
	{"Comment", 14, jobOnly(spec((*apiv1.JobSpec).GetComment))},
	{"Constraints", 19, jobOnly(func(l *line) string { return l.Features() })}, {"ConsumedEnergy", 14, (*line).energy}, {"ConsumedEnergyRaw", 17, (*line).rawEnergy},
	{"Container", 20, func(l *line) string { return l.ContainerImages() }},
	{"CPUTime", 10, func(l *line) string { return value.Padded(l.elapsed() * int64(l.cpus())) }},
	{"CPUTimeRAW", 10, func(l *line) string { return strconv.FormatInt(l.elapsed()*int64(l.cpus()), 10) }},
	{"DBIndex", 10, jobOnly(func(*line) string { return "0" })},
	{"DerivedExitCode", 15, jobOnly(func(l *line) string {
		return value.AccountedExitCode(l.Job.GetStatus().GetDerivedExitCode(), l.Job.GetStatus().GetDerivedExitSignal())
	})},
	{"Elapsed", 10, func(l *line) string { return value.Padded(l.elapsed()) }},
	{"ElapsedRaw", 10, func(l *line) string { return strconv.FormatInt(l.elapsed(), 10) }},
	{"Eligible", 19, stamp(func(l *line) time.Time {
		if l.Step != nil {
			return l.start()
		}
		return record.At(l.Job.GetStatus().GetEligibleTime())
	})},
	{"End", 19, stamp((*line).end)},
	{"ExitCode", 8, func(l *line) string { return value.AccountedExitCode(l.exit()) }},
	{"Extra", 20, jobOnly(spec((*apiv1.JobSpec).GetExtra))},
	{"FailedNode", 20, (*line).failedNode},
	{"Flags", 20, jobOnly(func(*line) string { return "SchedMain" })},
	{"GID", 6, jobOnly(func(l *line) string { return number(l.Job.GetOwner().GetGid()) })},
	{"Group", 9, jobOnly(func(l *line) string { return l.Group() })},
	{"JobID", -12, (*line).id},
	{"JobIDRaw", -12, (*line).rawID},
	{"JobName", 10, (*line).title},
	{"Layout", 9, (*line).distribution},
	{"Licenses", 20, jobOnly(func(l *line) string { return l.Licenses() })}, {"MaxDiskRead", 12, endedStep(empty, "0")}, {"MaxDiskReadNode", 15, empty}, {"MaxDiskReadTask", 15, endedStep(empty, "0")},
	{"MaxDiskWrite", 12, endedStep(empty, "0")}, {"MaxDiskWriteNode", 16, empty}, {"MaxDiskWriteTask", 16, endedStep(empty, "0")}, {"MaxPages", 8, endedStep(empty, "0")},
	{"MaxPagesNode", 12, empty}, {"MaxPagesTask", 14, endedStep(empty, "0")}, {"MaxRSS", 10, endedStep((*line).maxRSS, "0")}, {"MaxRSSNode", 10, (*line).maxRSSNode}, {"MaxRSSTask", 10, endedStep((*line).maxRSSTask, "0")},
	{"MaxVMSize", 10, endedStep(empty, "0")}, {"MaxVMSizeNode", 14, empty}, {"MaxVMSizeTask", 14, endedStep(empty, "0")}, {"McsLabel", 10, empty}, {"MinCPU", 10, endedStep(ofOnlyTask((*line).averageCPU), "00:00:00")},
	{"MinCPUNode", 10, ofOnlyTask((*line).maxRSSNode)}, {"MinCPUTask", 10, endedStep(empty, "0")},
	{"NCPUS", 10, func(l *line) string { return number(l.cpus()) }},
	{"NNodes", 8, func(l *line) string { return number(l.nodes()) }},
	{"NodeList", 15, (*line).hosts},
	{"NTasks", 8, func(l *line) string {
		if l.Step == nil {
			return ""
		}
		return number(l.Step.GetNumTasks())
	}},
	{"Partition", 10, jobOnly(func(l *line) string { return l.PartitionName() })},
	{"Planned", 10, jobOnly(func(l *line) string { return value.Padded(l.planned()) })},
	{"PlannedCPU", 10, jobOnly(func(l *line) string { return value.Padded(l.planned() * int64(l.CPUs())) })},
	{"PlannedCPURAW", 13, jobOnly(func(l *line) string { return strconv.FormatInt(l.planned()*int64(l.CPUs()), 10) })},
	{"Priority", 10, jobOnly(func(l *line) string { return number(l.Priority()) })},
	{"QOS", 10, jobOnly(func(l *line) string { return l.Qos() })},
	{"QOSRAW", 10, jobOnly(func(*line) string { return "0" })},
	{"QOSREQ", 10, jobOnly(spec((*apiv1.JobSpec).GetQos))},
	{"Reason", 22, jobOnly(func(l *line) string { return l.Reason() })},
	{"ReqCPUFreq", 10, constant("Unknown")}, {"ReqCPUFreqGov", 13, constant("Unknown")}, {"ReqCPUFreqMax", 13, constant("Unknown")}, {"ReqCPUFreqMin", 13, constant("Unknown")},
	{"ReqCPUS", 8, func(l *line) string {
		if l.Step != nil {
			return number(l.cpus())
		}
		return number(l.CPUs())
	}},
	{"ReqMem", 10, jobOnly((*line).reqMem)},
	{"ReqNodes", 8, func(l *line) string { return number(l.nodes()) }},
	{"ReqTRES", 10, jobOnly(func(l *line) string { return l.formatTres(l.ReqTres()) })},
	{"Reservation", 20, jobOnly((*line).reservation)}, {"ReservationId", 15, empty},
	{"Restarts", 8, jobOnly(func(l *line) string { return number(l.Job.GetStatus().GetRestarts()) })},
	{"SegmentSize", 12, jobOnly((*line).segment)}, {"SLUID", 14, empty},
	{"Start", 19, func(l *line) string {
		if value.Ended(l.Job.GetStatus().GetState()) {
			return l.View.Times.Stamp(l.start(), "None") // it will never start
		}
		return l.View.Times.Stamp(l.start(), "Unknown")
	}},
	{"State", 10, (*line).state},
	{"StdErr", 20, jobOnly(func(l *line) string { return l.Stderr() })},
	{"StdIn", 20, jobOnly(func(l *line) string { return l.Stdin() })},
	{"StdOut", 20, jobOnly(func(l *line) string { return l.Stdout() })},
	{"Submit", 19, stamp(func(l *line) time.Time {
		if l.Step != nil {
			return record.At(l.Step.GetCreateTime())
		}
		return record.At(l.Job.GetStatus().GetSubmitTime())
	})},
	{"SubmitLine", 20, jobOnly(func(l *line) string { return l.Command() })},
	{"Suspended", 10, func(l *line) string { return value.Padded(int64(l.suspended() / time.Second)) }},
	{"SystemComment", 19, empty}, {"SystemCPU", 10, cpuTime((*apiv1.StepUsage).GetSystemMs)},
	{"Timelimit", 10, jobOnly(func(l *line) string { return l.TimeLimit(value.Padded) })},
	{"TimelimitRaw", 12, jobOnly(func(l *line) string {
		return l.TimeLimit(func(s int64) string { return strconv.FormatInt(s/60, 10) })
	})},
	{"TotalCPU", 10, cpuTime(func(u *apiv1.StepUsage) uint64 { return u.GetUserMs() + u.GetSystemMs() })},
	{"TRESUsageInAve", 14, withGPUs(averageOfTasks, (*line).averageUsage)}, {"TRESUsageInMax", 14, withGPUs(maxOfTasks, (*line).maxUsage)},
	{"TRESUsageInMaxNode", 18, ofMemory((*line).maxRSSNode)}, {"TRESUsageInMaxTask", 18, ofMemory((*line).maxRSSTask)},
	{"TRESUsageInMin", 14, ofOnlyTask(withGPUs(sumOfTasks, (*line).totalUsage))}, {"TRESUsageInMinNode", 18, ofOnlyTask(ofMemory((*line).maxRSSNode))},
	{"TRESUsageInMinTask", 18, ofOnlyTask(ofMemory((*line).maxRSSTask))}, {"TRESUsageInTot", 14, withGPUs(sumOfTasks, (*line).totalUsage)},
	{"TRESUsageOutAve", 15, empty}, {"TRESUsageOutMax", 15, empty}, {"TRESUsageOutMaxNode", 19, empty}, {"TRESUsageOutMaxTask", 19, empty},
	{"TRESUsageOutMin", 15, empty}, {"TRESUsageOutMinNode", 19, empty}, {"TRESUsageOutMinTask", 19, empty}, {"TRESUsageOutTot", 15, empty},
	{"UID", 6, jobOnly(func(l *line) string { return number(l.Job.GetOwner().GetUid()) })},
	{"User", 9, jobOnly(func(l *line) string { return l.User() })},
	{"UserCPU", 10, cpuTime((*apiv1.StepUsage).GetUserMs)},
	{"WCKey", 10, jobOnly(spec((*apiv1.JobSpec).GetWckey))},
	{"WCKeyID", 8, jobOnly(func(*line) string { return "0" })},
	{"WorkDir", 20, jobOnly(spec((*apiv1.JobSpec).GetWorkDir))},
}
