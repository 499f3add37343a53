// Package preempt says which running jobs make way for which, when, and at what price.
//
// It is computed from the replicated state alone, so that the planner's translation and Apply agree. It decides nothing: the planner chooses the
// victims, the leader gives them notice, Apply checks both.
//
// It is not meant for other programs.
package preempt

import (
	"cmp"
	"slices"
	"strconv"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
)

const (
	off     = apiv1.PreemptMode_PREEMPT_MODE_OFF
	cancel  = apiv1.PreemptMode_PREEMPT_MODE_CANCEL
	suspend = apiv1.PreemptMode_PREEMPT_MODE_SUSPEND
	// LevelSuspend is the feature level from which jobs are suspended, and qualities of service preempt also where all partitions are of one tier.
	LevelSuspend = level.Suspension
	// restartS is what a job loses at least by beginning again, in seconds: it loads its program and its checkpoint.
	restartS = 60
	// loanGraceS is the most time to save, in seconds, for a job on nodes that a reservation lends. The reservation's own job waits for them.
	loanGraceS = 5
)

// Modes are the names of how jobs make way, as a quality of service has them.
var Modes = map[string]apiv1.PreemptMode{"": 0, "off": off, "requeue": apiv1.PreemptMode_PREEMPT_MODE_REQUEUE, "cancel": cancel, "suspend": suspend}

// Rules are a cluster's, at one revision.
type Rules struct {
	v    *state.View
	book *reserve.Book
	// lower are the kinds of jobs in partitions below a tier, by tier.
	lower map[uint32][]string
	// modes: there is one that is not off.
	modes bool
	// lends: there are reservations that lend.
	lends bool
	// circular are the qualities of service that preempt themselves, through others or not: they preempt none. Only looked up.
	circular map[string]bool
}

// At returns the same rules for the jobs of a later view, whose configuration, qualities of service and reservations are the same.
func (r *Rules) At(v *state.View) *Rules {
	next := *r
	next.v = v
	return &next
}

// Any reports whether anybody ever makes way.
func (r *Rules) Any() bool { return r.modes || r.lends }

// Of returns the rules of a view with its reservations.
func Of(v *state.View, book *reserve.Book) *Rules {
	r := &Rules{v: v, book: book, lower: map[uint32][]string{}, lends: book.Lends()}
	set := v.Settings()
	var tiers []uint32
	r.modes = set.GetPreemptMode() > off
	for _, p := range v.Configuration().GetPartitions() {
		r.modes = r.modes || p.PreemptMode > off
		tiers = append(tiers, tierOf(p))
	}
	if !r.modes {
		for e := range v.Entries(state.EntryQos) {
			r.modes = r.modes || Modes[e.GetQos().PreemptMode] > off
		}
	}
	if !r.modes {
		return r
	}
	r.circular = map[string]bool{}
	for e := range v.Entries(state.EntryQos) {
		if q := e.GetQos(); v.Level() >= level.Suspension && Circle(q, r.qos) != nil {
			r.circular[q.Name] = true
		}
	}
	slices.Sort(tiers)
	tiers = slices.Compact(tiers)
	for i, t := range tiers {
		for _, below := range tiers[:i] {
			r.lower[t] = append(r.lower[t], kindOfTier(below))
		}
	}
	return r
}

func (r *Rules) qos(name string) *apiv1.Qos { return r.v.Entry(state.EntryQos.Key(name)).GetQos() }

// Circle returns qualities of service of which each preempts the next, from one back to itself; nil if there is no such way. Their jobs would end
// each other for ever.
func Circle(from *apiv1.Qos, named func(string) *apiv1.Qos) []string {
	seen := map[string]bool{} // only looked up
	var back func(q *apiv1.Qos) []string
	back = func(q *apiv1.Qos) []string {
		for _, name := range q.GetPreempts() {
			if name == from.Name {
				return []string{q.Name, name}
			}
			if seen[name] {
				continue
			}
			seen[name] = true
			if way := back(named(name)); way != nil {
				return slices.Insert(way, 0, q.Name)
			}
		}
		return nil
	}
	return back(from)
}

// kindOfQos is the kind of the jobs of a quality of service in a tier. The tier counts first: else a job of a high tier and one of a high quality would
// end each other in turn.
func (r *Rules) kindOfQos(name string, tier uint32) string {
	if r.v.Level() < level.Suspension {
		return "qos " + name
	}
	return "qos " + name + " in " + kindOfTier(tier)
}

// mode returns how the jobs of a quality of service make way in a partition.
func (r *Rules) mode(qos *apiv1.Qos, part *apiv1.Partition) apiv1.PreemptMode {
	return cmp.Or(Modes[qos.GetPreemptMode()], part.GetPreemptMode(), r.v.Settings().GetPreemptMode(), off)
}

// Kind returns as what a job makes way for others of its tier; empty if it may not.
func (r *Rules) Kind(j *apiv1.Job) string {
	if !r.modes || quota.Called(r.v, j.Spec.Qos) == "" || len(j.Spec.Partitions) > 1 {
		return ""
	}
	part := r.v.Partition(j.Status.Partition)
	if r.mode(r.qos(j.Spec.Qos), part) == off {
		return ""
	}
	return r.kindOfQos(quota.Called(r.v, j.Spec.Qos), tierOf(part))
}

// Rank returns by what a job preempts others of its Kind, and is preempted by them; 0 unless its QOS has preempt_within. It is the
// priority without the weighted factors: by age or fair share, two jobs would preempt each other in turn.
func (r *Rules) Rank(j *apiv1.Job) uint32 {
	if !r.modes || !r.qos(j.Spec.Qos).GetPreemptWithin() || spansPartitions(j) || r.Kind(j) == "" {
		return 0
	}
	return j.Status.Priority
}

func spansPartitions(j *apiv1.Job) bool {
	return slices.ContainsFunc(j.Spec.Resources.GetComponents(), func(c *apiv1.ResourceRequest) bool { return c.ComponentPartition != "" })
}

// tierOf returns a partition's tier; one that was not given is 1, as it is shown.
func tierOf(p *apiv1.Partition) uint32 { return max(1, p.GetPriorityTier()) }

func kindOfTier(tier uint32) string { return "tier " + strconv.FormatUint(uint64(tier), 10) }

// Yield says how an attempt makes way.
type Yield struct {
	// Kinds are what it is of: jobs that preempt one of these may have its nodes.
	Kinds []string
	// Rank, unless it is 0, lets jobs of one of these kinds have them too, if they have a higher one.
	Rank uint32
	// Loans are the reservations of which it has nodes on loan: it makes way for jobs that run in one of these.
	Loans []string
	// Within is the reservation that lends and in which it runs itself: it makes way only for jobs that do so, too. Empty if there is none.
	Within string
	// From is when it may be ended first, in seconds since 1970.
	From int64
	// GraceS is the time from the notice to the end, in seconds.
	GraceS uint32
	// Cancelled: it is not queued again.
	Cancelled bool
	// Suspends: it is not ended, but lends its CPUs.
	Suspends bool
}

// Yield returns how an attempt makes way, or nil if it does not. The quality of service says so before the partition, and that before the cluster. Who
// has nodes on loan always does, and leaves them. Jobs with GPUs are never suspended: their memory would stay there.
func (r *Rules) Yield(a *apiv1.Attempt) *Yield {
	job := r.v.Job(a.JobId)
	if job == nil {
		return nil
	}
	set, part := r.v.Settings(), r.v.Partition(job.Status.Partition)
	qos := r.qos(job.Spec.Qos)
	mode := r.mode(qos, part)
	began := cmp.Or(a.StartTime, a.PlaceTime)
	y := &Yield{
		From: began.Seconds, GraceS: cmp.Or(qos.GetPreemptGraceS(), part.GetPreemptGraceS(), set.GetPreemptGraceS()),
		Cancelled: mode == cancel || !job.Spec.Requeue || job.Spec.Kind == apiv1.JobKind_JOB_KIND_ALLOCATION,
	}
	if r.lends {
		y.Loans = r.lenders(a, job.Spec.WarnSignal)
		if slices.ContainsFunc(y.Loans, func(name string) bool { return r.book.Named(name).Lend }) {
			y.GraceS = min(y.GraceS, loanGraceS)
		} else if len(y.Loans) > 0 {
			y.GraceS = max(job.Spec.WarnSignal.LeadS, 1)
		}
		if r.v.Level() >= level.Suspension && r.Lend([]string{a.Reservation}) {
			y.Within = a.Reservation
		}
	}
	if mode == off {
		if len(y.Loans) == 0 {
			return nil
		}
		return y
	}
	if len(y.Loans) == 0 { // What is lent is given back at once.
		exempt := set.GetPreemptExemptS()
		if qos != nil && qos.PreemptExemptS != nil {
			exempt = *qos.PreemptExemptS
		}
		y.From += int64(exempt)
		y.Suspends = mode == suspend && job.Status.NumGpus == 0
		if y.Suspends && a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
			return nil // It has nothing that could be stopped.
		}
	}
	y.Rank = r.Rank(job)
	y.Kinds = append(y.Kinds, kindOfTier(tierOf(part)))
	if name := quota.Called(r.v, job.Spec.Qos); name != "" {
		y.Kinds = append(y.Kinds, r.kindOfQos(name, tierOf(part)))
	}
	for _, id := range a.Suspension.GetForJobs() { // Who may suspend a borrower gets the CPUs that it borrowed.
		if other := r.v.Job(id); y.Suspends && other != nil && other.Status.NumGpus == 0 && r.mode(r.qos(other.Spec.Qos), r.v.Partition(other.Status.Partition)) == suspend {
			if kind := r.Kind(other); kind != "" && !slices.Contains(y.Kinds, kind) {
				y.Kinds = append(y.Kinds, kind)
			}
		}
	}
	return y
}

// Outranked returns the kinds that a waiting job may preempt in the case of one attempt: those of Preempts, and its own if the attempt
// has a lower rank.
func (r *Rules) Outranked(j *apiv1.Job, y *Yield) []string {
	if y.Rank != 0 && r.Rank(j) > y.Rank {
		return append(slices.Clip(r.Preempts(j)), r.Kind(j))
	}
	return r.Preempts(j)
}

// To reports whether the attempt makes way for a job that preempts some kinds, and may use some reservations.
func (y *Yield) To(kinds, may []string) bool {
	among := func(some, all []string) bool {
		return slices.ContainsFunc(some, func(one string) bool { return slices.Contains(all, one) })
	}
	return (y.Within == "" || slices.Contains(may, y.Within)) && (among(y.Kinds, kinds) || among(y.Loans, may))
}

// lenders are the reservations of which an attempt has nodes on loan.
func (r *Rules) lenders(a *apiv1.Attempt, signal *apiv1.WarnSignal) []string {
	var names []string
	in := r.book.Named(a.Reservation)
	for _, g := range a.Placement.GetGroups() {
		for _, n := range g.Nodes {
			if lender := r.book.Lender(n, in); lender != nil && !slices.Contains(names, lender.Name) {
				names = append(names, lender.Name)
			}
			for _, other := range r.book.On(n) {
				if !other.Lend && reserve.Lends(other, signal) && other != in && !slices.Contains(names, other.Name) {
					names = append(names, other.Name)
				}
			}
		}
	}
	return names
}

// Preempts returns the kinds of attempts that make way for a waiting job; nil if none does, or its budget is used up. A job that may run in several
// partitions has the right of the lowest.
func (r *Rules) Preempts(j *apiv1.Job) []string {
	if r.Left(j) == 0 || spansPartitions(j) { // Its tier would reach into another partition.
		return nil
	}
	var kinds []string // Of jobs of a tier it is one list, which nobody changes.
	if len(r.lower) > 0 || r.modes && r.v.Level() >= level.Suspension {
		tier := tierOf(r.v.Partition(j.Status.Partition))
		for i, name := range j.Spec.Partitions {
			if t := tierOf(r.v.Partition(name)); i == 0 || t < tier {
				tier = t
			}
		}
		kinds = slices.Clip(r.lower[tier])
		for _, name := range r.qos(j.Spec.Qos).GetPreempts() {
			if !r.circular[j.Spec.Qos] {
				kinds = append(kinds, r.kindOfQos(name, tier))
			}
		}
	}
	return kinds
}

// Lend reports whether any of some reservations lends.
func (r *Rules) Lend(names []string) bool {
	return r.lends && slices.ContainsFunc(names, func(name string) bool {
		return r.book.Named(name).GetLend() || r.book.Named(name).GetMaxStartDelayS() > 0
	})
}

// Left returns how many GPU-seconds of others may still be ended for a job.
func (r *Rules) Left(j *apiv1.Job) uint64 {
	budget := uint64(r.v.Settings().GetPreemptBudgetGpuHours()) * 3600
	return budget - min(budget, j.Status.PreemptedGpuS)
}

// Saved returns from when on the work of an attempt is lost if it ends now: its newest complete checkpoint, or its start; nil if it has not begun.
func Saved(v *state.View, a *apiv1.Attempt) *timestamppb.Timestamp {
	if a.StartTime == nil {
		return nil
	}
	for _, c := range checkpoint.Candidates(v.Ledger(a.JobId), nil) {
		if c.Fence.Attempt == a.Number {
			if at := checkpoint.Point(c).SaveTime; at.GetSeconds() > a.StartTime.Seconds {
				return at
			}
			break
		}
	}
	return a.StartTime
}

// Price returns the GPU-seconds that are lost when an attempt makes way at a time: what it did since it saved, or all of it if it is cancelled, and at
// least what beginning again takes.
func Price(v *state.View, a *apiv1.Attempt, cancelled bool, now int64) uint64 {
	if a.StartTime == nil {
		return 0
	}
	from := Saved(v, a)
	if cancelled {
		from = a.StartTime
	}
	gpus := uint64(0)
	for _, g := range a.Placement.GetGroups() {
		gpus += uint64(len(g.Nodes)) * shape.Count(g.GpuMask)
	}
	return gpus * uint64(max(now-from.Seconds, restartS))
}
