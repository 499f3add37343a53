// Package preempt says which running jobs make way for which, when, and at what price.
//
// It is computed from the replicated state alone, so that the planner's translation and Apply agree. It decides nothing: the planner chooses the
// victims, the leader gives them notice, Apply checks both.
package preempt

import (
	"cmp"
	"slices"
	"strconv"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
)

const (
	off     = apiv1.PreemptMode_PREEMPT_MODE_OFF
	cancel  = apiv1.PreemptMode_PREEMPT_MODE_CANCEL
	suspend = apiv1.PreemptMode_PREEMPT_MODE_SUSPEND
	// LevelSuspend is the feature level from which jobs are suspended, and qualities of service preempt also where all partitions are of one tier.
	LevelSuspend = 5
	// restartS is what a job loses at least by beginning again, in seconds: it loads its program and its checkpoint.
	restartS = 60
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
	slices.Sort(tiers)
	tiers = slices.Compact(tiers)
	for i, t := range tiers {
		for _, below := range tiers[:i] {
			r.lower[t] = append(r.lower[t], kindOfTier(below))
		}
	}
	return r
}

// tierOf returns a partition's tier; one that was not given is 1, as it is shown.
func tierOf(p *apiv1.Partition) uint32 { return max(1, p.GetPriorityTier()) }

func kindOfTier(tier uint32) string { return "tier " + strconv.FormatUint(uint64(tier), 10) }

// Yield says how an attempt makes way.
type Yield struct {
	// Kinds are what it is of: jobs that preempt one of these may have its nodes.
	Kinds []string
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
	qos := r.v.Entry(state.EntryQos.Key(job.Spec.Qos)).GetQos()
	mode := cmp.Or(Modes[qos.GetPreemptMode()], part.GetPreemptMode(), set.GetPreemptMode(), off)
	began := a.StartTime
	if began == nil {
		began = a.PlaceTime
	}
	y := &Yield{
		From: began.Seconds, GraceS: cmp.Or(qos.GetPreemptGraceS(), part.GetPreemptGraceS(), set.GetPreemptGraceS()),
		Cancelled: mode == cancel || !job.Spec.Requeue || job.Spec.Kind == apiv1.JobKind_JOB_KIND_ALLOCATION,
	}
	if r.lends {
		y.Kinds = r.lenders(a)
	}
	if mode == off {
		if len(y.Kinds) == 0 {
			return nil
		}
		return y
	}
	if len(y.Kinds) == 0 { // What is lent is given back at once.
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
	y.Kinds = append(y.Kinds, kindOfTier(tierOf(part)))
	if job.Spec.Qos != "" {
		y.Kinds = append(y.Kinds, "qos "+job.Spec.Qos)
	}
	return y
}

// lenders are the reservations of which an attempt has nodes on loan, as kinds.
func (r *Rules) lenders(a *apiv1.Attempt) []string {
	var kinds []string
	in := r.book.Named(a.Reservation)
	for _, g := range a.Placement.GetGroups() {
		for _, n := range g.Nodes {
			if lender := r.book.Lender(n, in); lender != nil && !slices.Contains(kinds, kindOfLoan(lender)) {
				kinds = append(kinds, kindOfLoan(lender))
			}
		}
	}
	return kinds
}

func kindOfLoan(r *apiv1.Reservation) string { return "loan of " + r.Name }

// Preempts returns the kinds of attempts that make way for a waiting job; nil if none does, or its budget is used up. may are the reservations that it may
// use. A job that may run in several partitions has the right of the lowest.
func (r *Rules) Preempts(j *apiv1.Job, may []string) []string {
	if r.Left(j) == 0 {
		return nil
	}
	var kinds []string // Of jobs of a tier it is one list, which nobody changes.
	if len(r.lower) > 0 || r.modes && r.v.Level() >= LevelSuspend {
		tier := tierOf(r.v.Partition(j.Status.Partition))
		for i, name := range j.Spec.Partitions {
			if t := tierOf(r.v.Partition(name)); i == 0 || t < tier {
				tier = t
			}
		}
		kinds = slices.Clip(r.lower[tier])
		for _, name := range r.v.Entry(state.EntryQos.Key(j.Spec.Qos)).GetQos().GetPreempts() {
			kinds = append(kinds, "qos "+name)
		}
	}
	if r.lends {
		for _, name := range may {
			if lender := r.book.Named(name); lender.GetLend() {
				kinds = append(kinds, kindOfLoan(lender))
			}
		}
	}
	return kinds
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
