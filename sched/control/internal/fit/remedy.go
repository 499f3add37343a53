package fit

// This file finds remedies for a refused request: it changes one option at a time and asks the planner again, so every remedy
// that it names is known to fit. An option that is missing from its tables is merely never suggested.

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/sched"
)

const (
	// maxRemedies keeps a refusal short.
	maxRemedies = 2
	// remedyNodeVisits bounds the trials for one refusal, each of which may look at every node: 100 trials at 10,000 nodes.
	remedyNodeVisits = 1_000_000
	// maxRaise bounds by how much an option is raised: more than any cluster has nodes.
	maxRaise = 1 << 16
	// generalRemedy is the advice where no single change helps.
	generalRemedy = "request less or choose another partition (`sinfo -Nl` lists the nodes)"
)

// numericOption is a job option whose value a remedy may lower or raise.
type numericOption struct {
	flag   string
	get    func(*sched.Request) uint64
	set    func(*sched.Request, uint64)
	format func(uint64) string
	// raise says that a higher value may help, where a lower one does not.
	raise bool
}

func countOption(flag string, raise bool, field func(*sched.Request) *uint32) numericOption {
	return numericOption{
		flag: flag, raise: raise, format: formatCount,
		get: func(r *sched.Request) uint64 { return uint64(*field(r)) },
		set: func(r *sched.Request, n uint64) { *field(r) = uint32(min(n, math.MaxUint32)) },
	}
}

func memoryOption(flag string, field func(*sched.Request) *uint64) numericOption {
	return numericOption{
		flag: flag, format: memorySize,
		get: func(r *sched.Request) uint64 { return *field(r) },
		set: func(r *sched.Request, n uint64) { *field(r) = n },
	}
}

func formatCount(n uint64) string { return strconv.FormatUint(n, 10) }

// numericOptions come in the order in which they are suggested.
var numericOptions = []numericOption{
	memoryOption("--mem", func(r *sched.Request) *uint64 { return &r.MemoryPerNodeMB }),
	memoryOption("--mem-per-cpu", func(r *sched.Request) *uint64 { return &r.MemoryPerCPUMB }),
	memoryOption("--mem-per-gpu", func(r *sched.Request) *uint64 { return &r.MemoryPerGPUMB }),
	countOption("--cpus-per-task", false, func(r *sched.Request) *uint32 { return &r.CPUsPerTask }),
	countOption("--cpus-per-gpu", true, func(r *sched.Request) *uint32 { return &r.CPUsPerGPU }),
	countOption("--mincpus", false, func(r *sched.Request) *uint32 { return &r.MinCPUs }),
	countOption("--gpus", false, func(r *sched.Request) *uint32 { return &r.GPUsTotal }),
	{
		// The request does not say which of the two spellings the user typed.
		flag: "--gpus-per-node", format: func(n uint64) string { return fmt.Sprintf("%d (--gres=gpu:%d)", n, n) },
		get: func(r *sched.Request) uint64 { return uint64(r.GPUsPerNode) },
		set: func(r *sched.Request, n uint64) { r.GPUsPerNode = uint32(n) },
	},
	countOption("--gpus-per-task", false, func(r *sched.Request) *uint32 { return &r.GPUsPerTask }),
	countOption("--ntasks", false, func(r *sched.Request) *uint32 { return &r.Tasks }),
	countOption("--ntasks-per-node", false, func(r *sched.Request) *uint32 { return &r.TasksPerNode }),
	countOption("--ntasks-per-gpu", false, func(r *sched.Request) *uint32 { return &r.TasksPerGPU }),
	{
		flag: "--nodes", raise: true, format: formatCount,
		get: func(r *sched.Request) uint64 { return uint64(r.NodesMin) },
		set: func(r *sched.Request, n uint64) { r.NodesMin, r.NodesMax = uint32(n), uint32(n) },
	},
}

// restrictions are the options that a remedy may remove. remove reports whether the request had the option.
var restrictions = []struct {
	advice string
	remove func(*sched.Request) bool
}{
	{"remove --contiguous", func(r *sched.Request) bool { return unset(&r.Contiguous) }},
	{"remove --segment", func(r *sched.Request) bool { return unset(&r.Segment) }},
	{"remove --switches", func(r *sched.Request) bool { return unset(&r.Switches) }},
	{"change --constraint", func(r *sched.Request) bool { return unset(&r.Constraint) }},
	{"lower --tmp", func(r *sched.Request) bool { return unset(&r.TmpDiskMB) }},
	{"change --nodelist", func(r *sched.Request) bool { return unsetList(&r.Include) }},
	{"shorten --exclude", func(r *sched.Request) bool { return unsetList(&r.Exclude) }},
	{"request another GPU type", func(r *sched.Request) bool { return unset(&r.GPUType) }},
	{"remove --hint=nomultithread", func(r *sched.Request) bool { return unset(&r.OneThreadPerCore) }},
	{"lower --spares", func(r *sched.Request) bool { return unset(&r.Spares) || unset(&r.SparePercent) }},
}

func unset[T comparable](field *T) (wasSet bool) {
	var zero T
	wasSet = *field != zero
	*field = zero
	return wasSet
}

func unsetList[T any](field *[]T) (wasSet bool) {
	wasSet = len(*field) > 0
	*field = nil
	return wasSet
}

// gresOption is the count of one entry of --gres.
func gresOption(index int, gres sched.Gres) numericOption {
	name := strings.TrimSuffix(gres.Name+":"+gres.Type, ":")
	return numericOption{
		flag:   "--gres",
		format: func(n uint64) string { return fmt.Sprintf("%s:%d", name, n) },
		get:    func(r *sched.Request) uint64 { return uint64(r.Gres[index].Count) },
		set: func(r *sched.Request, n uint64) {
			r.Gres = slices.Clone(r.Gres)
			r.Gres[index].Count = uint32(n)
		},
	}
}

// remedy says how to change a refused request so that it fits.
func (c *idleCluster) remedy(q *fitQuery) string {
	trials := remedyNodeVisits / max(len(c.nodes), 1)
	fits := func(changed sched.Request) bool {
		trials--
		return trials >= 0 && c.ask(q, changed).Code == sched.None
	}
	request := q.request
	if request.Tasks == request.TasksPerNode*request.NodesMin { // sbatch has derived it, and would do so again after any change.
		request.Tasks = 0
	}
	var found []string
	for _, restriction := range restrictions {
		changed := request
		if restriction.remove(&changed) && fits(changed) {
			found = append(found, restriction.advice)
		}
	}
	options := slices.Clone(numericOptions)
	for i, gres := range q.request.Gres {
		options = append(options, gresOption(i, gres))
	}
	for _, option := range options {
		// One trial of a large contiguous job may visit every node many times over.
		if len(found) >= maxRemedies || q.request.Contiguous {
			break
		}
		if advice := option.advise(request, fits); advice != "" {
			found = append(found, advice)
		}
	}
	switch {
	case len(found) > 0:
		return strings.Join(found[:min(len(found), maxRemedies)], " or ")
	case len(q.request.Gres) > 0:
		return "check --gres against `sinfo -o '%N %G'`, " + generalRemedy
	default:
		return generalRemedy
	}
}

// advise looks for a value of the option, close to the requested one, with which the request fits. It returns "" if it finds none.
func (o numericOption) advise(request sched.Request, fits func(sched.Request) bool) string {
	requested := o.get(&request)
	if requested == 0 {
		return ""
	}
	fitsWith := func(value uint64) bool {
		changed := request
		o.set(&changed, value)
		return fits(changed)
	}
	for _, value := range []uint64{1, 2, 4, 8} { // The lowest values may contradict another option.
		if value < requested && fitsWith(value) {
			return fmt.Sprintf("lower %s to %s", o.flag, o.format(bisect(value, requested, fitsWith)))
		}
	}
	for step := uint64(1); o.raise && step <= maxRaise; step *= 2 {
		if fitsWith(requested + step) {
			return fmt.Sprintf("raise %s to %s", o.flag, o.format(bisect(requested+step, requested+step/2, fitsWith)))
		}
	}
	return ""
}

// bisect moves a value that fits towards one that does not, and returns the last one that fits.
func bisect(good, bad uint64, fits func(uint64) bool) uint64 {
	for max(good, bad)-min(good, bad) > 1 {
		middle := min(good, bad) + (max(good, bad)-min(good, bad))/2
		if fits(middle) {
			good = middle
		} else {
			bad = middle
		}
	}
	return good
}
