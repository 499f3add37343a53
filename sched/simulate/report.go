package simulate

import (
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/sched/simulate/trace"
)

// Report is what a simulation found out. docs/operator/simulator.md has its fields; they are only added to.
type Report struct {
	// Cluster is its name; Nodes and Units are its size in the workload's unit.
	Cluster string     `json:"cluster"`
	Nodes   int        `json:"nodes"`
	Unit    trace.Unit `json:"unit"`
	Units   uint32     `json:"units"`
	// Jobs of the workload; Refused did not run, for Refusals.
	Jobs     int       `json:"jobs"`
	Refused  int       `json:"refused"`
	Refusals []Refusal `json:"refusals,omitempty"`
	// Notes on the workload: what was left out or filled in.
	Notes []string `json:"notes,omitempty"`
	Service
	// Fragmentation is the share of the free units that were on partly used nodes, while jobs waited.
	Fragmentation float64 `json:"fragmentation"`
	// NodeFailures are nodes that died, Interrupted the attempts that this ended, Preemptions those that made way for other jobs.
	NodeFailures int `json:"node_failures"`
	Interrupted  int `json:"interrupted"`
	Preemptions  int `json:"preemptions"`
	// Goodput says where the time of the units went that jobs held.
	Goodput Goodput `json:"goodput"`
	// Textbook is what the reference policy gives for the same jobs, by its name; only where it was asked for.
	Textbook map[string]Service `json:"textbook,omitempty"`
	// Recorded compares the waits with the real ones, for all jobs and then for each queue; only for a trace that has them.
	Recorded []WaitComparison `json:"recorded,omitempty"`
	// NodeHours is the cost of all pools, and Pools that of each; only in a cluster with pools.
	NodeHours *NodeHours   `json:"pool_total,omitempty"`
	Pools     []PoolReport `json:"pools,omitempty"`
	// IdleTimes compares runs with different idle times; only where it was asked for.
	IdleTimes []IdleTimeReport `json:"idle_times,omitempty"`
	// Curve is the use over time.
	Curve []Sample `json:"curve"`
}

// Refusal is a sentence that jobs got, and how many did.
type Refusal struct {
	Sentence string `json:"sentence"`
	Jobs     int    `json:"jobs"`
}

// Goodput is a sum over all jobs, in hours of one unit (GPU, or CPU for jobs without GPUs). The parts are those of muster goodput.
type Goodput struct {
	// Effective is the useful share of the time in which jobs held nodes.
	Effective  float64 `json:"effective"`
	Useful     float64 `json:"useful_hours"`
	Recomputed float64 `json:"recomputed_hours"`
	Preparing  float64 `json:"preparing_hours"`
	Loading    float64 `json:"loading_hours"`
	Detecting  float64 `json:"detecting_hours"`
	Deciding   float64 `json:"deciding_hours"`
	Idle       float64 `json:"idle_hours"`
}

// curveParts is how many parts a curve has: as many as a picture shows.
const curveParts = 400

// refusalsMost is how many different refusals are told; a sentence that names its job differs for each.
const refusalsMost = 10

// Report sums a result up.
func (r *Result) Report(cfg *Config) *Report {
	unit := cfg.Workload.Unit
	units := cfg.Cluster.Units(unit)
	report := &Report{
		Cluster: cfg.Cluster.Configuration.GetClusterName(), Nodes: len(cfg.Cluster.Nodes), Unit: unit, Units: units, Jobs: len(r.Outcomes),
		Notes: cfg.Workload.Notes, Service: ServiceOf(r.Outcomes, units), Fragmentation: Fragmentation(cfg.Cluster, unit, r),
		NodeFailures: r.NodeFailures, Interrupted: r.Interrupted, Preemptions: r.Preemptions, Goodput: r.goodput(), Curve: Curve(r, units, curveParts),
	}
	report.Pools, report.NodeHours = r.reportPools(cfg.Cluster)
	report.Recorded = compareWaits(r.Outcomes)
	why := map[string]int{}
	for i := range r.Outcomes {
		if o := &r.Outcomes[i]; !o.ran() {
			report.Refused++
			why[o.Refused]++
		}
	}
	for _, sentence := range slices.Sorted(maps.Keys(why)) {
		report.Refusals = append(report.Refusals, Refusal{sentence, why[sentence]})
	}
	slices.SortStableFunc(report.Refusals, func(a, b Refusal) int { return b.Jobs - a.Jobs })
	if more := len(report.Refusals) - refusalsMost; more > 0 {
		report.Refusals = append(report.Refusals[:refusalsMost], Refusal{fmt.Sprintf("(%d other messages)", more), 0})
	}
	return report
}

func (r *Result) goodput() Goodput {
	s := r.Goodput.GetDeviceSeconds()
	hours := func(seconds uint64) float64 { return float64(seconds) / 3600 }
	g := Goodput{
		Useful: hours(s.GetUsefulMs()), Recomputed: hours(s.GetRecomputedMs()), Preparing: hours(s.GetPreparingMs()), Loading: hours(s.GetLoadingMs()),
		Detecting: hours(s.GetDetectingMs()), Deciding: hours(s.GetDecidingMs()), Idle: hours(s.GetIdleMs()),
	}
	if all := g.Useful + g.Recomputed + g.Preparing + g.Loading + g.Detecting + g.Deciding + g.Idle; all > 0 {
		g.Effective = g.Useful / all
	}
	return g
}
