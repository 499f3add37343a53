package sstat

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// field is a column. As a type of this package, it may be written without the names of its parts.
type field format.Named[*row]

// unmeasured is a figure that agents do not collect.
func unmeasured(*row) string { return "0" }

// noFrequency is how Slurm writes that no CPU frequency was requested.
func noFrequency(*row) string { return "Unknown" }

// measure is a figure of a task, and how it is written.
type measure struct {
	of   func(used) uint64
	text func(r *row, n uint64) string
}

// size writes bytes: in the largest unit in which they are a whole number, or with --noconvert as they are.
func size(r *row, n uint64) string {
	if r.raw {
		return strconv.FormatUint(n, 10)
	}
	units := " KMGTP"
	for n >= 1024 && n%1024 == 0 && len(units) > 1 {
		n, units = n/1024, units[1:]
	}
	return strings.TrimSpace(strconv.FormatUint(n, 10) + units[:1])
}

func count(_ *row, n uint64) string { return strconv.FormatUint(n, 10) }

// clock writes milliseconds as H:M:S.
func clock(_ *row, n uint64) string { return value.Padded(int64(n / 1000)) }

var (
	rss    = measure{func(u used) uint64 { return 1024 * u.GetMaxRssKb() }, size}
	vm     = measure{func(u used) uint64 { return 1024 * u.GetVirtualKb() }, size}
	reads  = measure{used.GetReadBytes, size}
	writes = measure{used.GetWriteBytes, size}
	pages  = measure{used.GetMajorFaults, count}
	cpu    = measure{func(u used) uint64 { return u.GetUserMs() + u.GetSystemMs() }, clock}
)

// extreme is the task with the highest figure, or the lowest.
func (m measure) extreme(r *row, lowest bool) used {
	return slices.MaxFunc(r.tasks, func(a, b used) int {
		x, y := m.of(a), m.of(b)
		if lowest {
			x, y = y, x
		}
		return cmp.Compare(x, y)
	})
}

// with makes a column that is empty when no task is known.
func with(f func(*row) string) func(*row) string {
	return func(r *row) string {
		if len(r.tasks) == 0 {
			return ""
		}
		return f(r)
	}
}

// columns are the highest (or lowest) figure, its node and its task.
func (m measure) columns(name string, lowest bool, widths [3]int) []field {
	return []field{
		{name, widths[0], with(func(r *row) string { return m.text(r, m.of(m.extreme(r, lowest))) })},
		{name + "Node", widths[1], with(func(r *row) string { return m.extreme(r, lowest).node })},
		{name + "Task", widths[2], with(func(r *row) string { return strconv.FormatUint(uint64(m.extreme(r, lowest).GetRank()), 10) })},
	}
}

// average is the mean of the tasks' figures.
func (m measure) average(name string, width int) field {
	return field{name, width, with(m.mean)}
}

// fields are all columns in the order of --helpformat.
var fields = slices.Concat(
	[]field{
		cpu.average("AveCPU", 10), {"AveCPUFreq", 10, unmeasured}, reads.average("AveDiskRead", 14), writes.average("AveDiskWrite", 14),
		pages.average("AvePages", 10), rss.average("AveRSS", 10), vm.average("AveVMSize", 10),
		{"ConsumedEnergy", 14, consumedEnergy}, {"ConsumedEnergyRaw", 17, consumedEnergy},
		{"JobID", -12, func(r *row) string { return fmt.Sprintf("%d.%s", r.job, record.StepName(r.step)) }},
	},
	reads.columns("MaxDiskRead", false, [3]int{12, 15, 15}), writes.columns("MaxDiskWrite", false, [3]int{12, 16, 16}),
	pages.columns("MaxPages", false, [3]int{8, 12, 12}), rss.columns("MaxRSS", false, [3]int{10, 10, 10}), vm.columns("MaxVMSize", false, [3]int{10, 14, 14}),
	cpu.columns("MinCPU", true, [3]int{10, 10, 10}),
	[]field{
		{"Nodelist", -20, func(r *row) string { return r.nodes }},
		{"NTasks", 8, func(r *row) string { return strconv.Itoa(len(r.tasks)) }},
		{"Pids", 20, func(r *row) string {
			var pids []string
			for _, u := range r.tasks {
				for _, pid := range u.GetPids() {
					pids = append(pids, strconv.FormatUint(uint64(pid), 10))
				}
			}
			return strings.Join(pids, ",")
		}},
		{"ReqCPUFreq", 10, noFrequency}, {"ReqCPUFreqMin", 13, noFrequency}, {"ReqCPUFreqMax", 13, noFrequency}, {"ReqCPUFreqGov", 13, noFrequency},
	},
	tresColumns("TRESUsageIn", resourcesIn), tresColumns("TRESUsageOut", resourcesOut),
)

// Layouts of Slurm.
const (
	layoutUsual = "jobid,maxvmsize,maxvmsizenode,maxvmsizetask,avevmsize,maxrss,maxrssnode,maxrsstask,averss,maxpages,maxpagesnode,maxpagestask," +
		"avepages,mincpu,mincpunode,mincputask,avecpu,ntasks,avecpufreq,reqcpufreqmin,reqcpufreqmax,reqcpufreqgov,consumedenergy," +
		"maxdiskread,maxdiskreadnode,maxdiskreadtask,avediskread,maxdiskwrite,maxdiskwritenode,maxdiskwritetask,avediskwrite," +
		"tresusageinave,tresusageinmax,tresusageinmaxnode,tresusageinmaxtask,tresusageinmin,tresusageinminnode,tresusageinmintask,tresusageintot," +
		"tresusageoutave,tresusageoutmax,tresusageoutmaxnode,tresusageoutmaxtask,tresusageoutmin,tresusageoutminnode,tresusageoutmintask,tresusageouttot"
	layoutPids = "jobid,nodelist,pids"
)

// newLayout reads how rows are written.
func newLayout(o *option.Set) (*format.List[*row], error) {
	usual := layoutUsual
	if o.Has("pidformat") {
		usual = layoutPids
	}
	return format.NewList(columns(), usual, o)
}

func columns() []format.Named[*row] {
	list := make([]format.Named[*row], len(fields))
	for i, f := range fields {
		list[i] = format.Named[*row](f)
	}
	return list
}
