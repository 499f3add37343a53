package quota

import (
	"fmt"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/tally"
)

// measure is one of the things that quotas bound.
type measure struct {
	most func(*apiv1.Limits) *uint64
	of   func(*tally.Use) uint64
	word string
	// each is how many of a sum's units one of a limit's has.
	each uint64
	// inAll: the limit is on what was used since the last reset, and may still be, not on what is in use.
	inAll bool
	// endless counts attempts of which nobody knows what they will use.
	endless func(*tally.Use) uint64
}

func wide(n *uint32) *uint64 {
	if n == nil {
		return nil
	}
	return new(uint64(*n))
}

var measures = []measure{
	{most: func(l *apiv1.Limits) *uint64 { return wide(l.Jobs) }, of: func(u *tally.Use) uint64 { return u.Jobs }, word: "jobs", each: 1},
	{most: func(l *apiv1.Limits) *uint64 { return wide(l.Nodes) }, of: func(u *tally.Use) uint64 { return u.Nodes }, word: "nodes", each: 1},
	{most: func(l *apiv1.Limits) *uint64 { return wide(l.Cpus) }, of: func(u *tally.Use) uint64 { return u.CPUs }, word: "CPUs", each: 1},
	{most: func(l *apiv1.Limits) *uint64 { return wide(l.Gpus) }, of: func(u *tally.Use) uint64 { return u.GPUs }, word: "GPUs", each: 1},
	{most: func(l *apiv1.Limits) *uint64 { return l.MemoryMb }, of: func(u *tally.Use) uint64 { return u.MemoryMB }, word: "MiB of memory", each: 1},
	{most: func(l *apiv1.Limits) *uint64 { return l.GpuMinutes }, of: func(u *tally.Use) uint64 { return u.GPUSeconds }, word: "GPU-minutes", each: 60,
		inAll: true, endless: func(u *tally.Use) uint64 { return u.EndlessGPUs }},
	{most: func(l *apiv1.Limits) *uint64 { return l.CpuMinutes }, of: func(u *tally.Use) uint64 { return u.CPUSeconds }, word: "CPU-minutes", each: 60,
		inAll: true, endless: func(u *tally.Use) uint64 { return u.EndlessCPUs }},
}

// used returns how much of a measure a use is; NoLimit if nobody knows its end.
func (m *measure) used(u *tally.Use) uint64 {
	if m.endless != nil && m.endless(u) > 0 {
		return NoLimit
	}
	return m.of(u)
}

// Excess says what a job that has own would exceed with need, used being the present sum without own; empty if it exceeds nothing. What it has
// already is never too much: limits may be lowered while it runs.
func (q *Quota) Excess(used, own, need tally.Use) string {
	if q.Units != NoLimit {
		if need.Units > own.Units && used.Units+need.Units > q.Units {
			return fmt.Sprintf("%s has %d units and %d are in use; the job needs %d", q.Name, q.Units, used.Units, need.Units)
		}
		return ""
	}
	used, own, need = q.counted(used), q.counted(own), q.counted(need)
	for i := range measures {
		m := &measures[i]
		most := m.most(q.Limits)
		if most == nil {
			continue
		}
		bound, has, asks := *most*m.each, m.used(&used), m.used(&need)
		if asks == 0 || asks <= m.used(&own) || has <= bound && asks <= bound-has {
			continue
		}
		return q.exceeded(m, *most, has, asks)
	}
	return ""
}

// counted returns the part of a sum that counts against the quota.
func (q *Quota) counted(sum tally.Use) tally.Use {
	if q.isOfRunning {
		sum.GPUSeconds, sum.CPUSeconds = sum.GPUSeconds-sum.ChargedGPUSeconds, sum.CPUSeconds-sum.ChargedCPUSeconds
	}
	sum.ChargedGPUSeconds, sum.ChargedCPUSeconds, sum.WallSeconds = 0, 0, 0
	return sum
}

// Exhausted says why no job starts under the quota until its usage is reset; empty if jobs may.
func (q *Quota) Exhausted(sum tally.Use) string {
	if q.Limits == nil || q.Limits.WallS == nil || sum.WallSeconds < uint64(*q.Limits.WallS) {
		return ""
	}
	return fmt.Sprintf("%s has used up its %d minutes of run time; an operator can raise GrpWall or reset the usage", q.Name, *q.Limits.WallS/60)
}

func (q *Quota) exceeded(m *measure, most, has, asks uint64) string {
	needs := fmt.Sprintf("the job needs %d", (asks+m.each-1)/m.each)
	if asks == NoLimit {
		needs = "the job has no time limit"
	}
	form, so := "%s may have %d %s at a time and has %s; %s", fmt.Sprint(has/m.each)
	if m.inAll {
		form = "%s may use a total of %d %s, and %s are used or held by its jobs; %s"
	}
	if has == NoLimit {
		so = "all"
	}
	return fmt.Sprintf(form, q.Name, most, m.word, so, needs)
}

// Most returns the bounds in the units of a sum, NoLimit where there is none. Submitted jobs are not bounded by it: that is for submissions.
func (q *Quota) Most() tally.Use {
	most := [...]uint64{NoLimit, NoLimit, NoLimit, NoLimit, NoLimit, NoLimit, NoLimit}
	if q.Limits != nil {
		for i := range measures {
			if n := measures[i].most(q.Limits); n != nil {
				most[i] = *n * measures[i].each
			}
		}
	}
	return tally.Use{
		Submitted: NoLimit, Jobs: most[0], Nodes: most[1], CPUs: most[2], GPUs: most[3], MemoryMB: most[4], GPUSeconds: most[5], CPUSeconds: most[6],
		Units: q.Units,
	}
}

// Used returns the present use, with all of a bound in use where nobody knows how much.
func (q *Quota) Used(sum tally.Use) tally.Use {
	most, sum := q.Most(), q.counted(sum)
	if sum.EndlessGPUs > 0 {
		sum.GPUSeconds = most.GPUSeconds
	}
	if sum.EndlessCPUs > 0 {
		sum.CPUSeconds = most.CPUSeconds
	}
	sum.Submitted, sum.EndlessGPUs, sum.EndlessCPUs = 0, 0, 0
	return sum
}
