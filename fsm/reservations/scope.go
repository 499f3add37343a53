package reservations

import (
	"iter"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/internal/usergroups"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// accountsAbove returns an account and those above it.
func accountsAbove(v *state.View, name string) []string {
	return slices.Collect(iter.Seq[string](v.Sums().Above(name)))
}

// JobIn says who a job is for reservations.
func JobIn(v *state.View, j *apiv1.Job) reserve.Job {
	return reserve.Job{User: j.Owner.User, Accounts: accountsAbove(v, j.Spec.Account), Qos: qosInLists(v, j.Spec.Qos), Groups: usergroups.Of(v, j.Owner.User)}
}

// qosInLists returns the name by which a reservation lists a job's QOS.
func qosInLists(v *state.View, qos string) string {
	if v.Level() < level.ClosedLists {
		return qos
	}
	return quota.Called(v, qos)
}

// Scope tells which nodes a job may have, as far as reservations matter.
type Scope struct {
	v    *state.View
	book *reserve.Book
	in   *apiv1.Reservation
	run  reserve.Span
	job  uint32
	// signal says whether the job may overlap reservations with a start delay.
	signal *apiv1.WarnSignal
	// crossesMaintenanceFrom is from when on maintenance may begin during the run; 0 if it may not.
	crossesMaintenanceFrom int64
}

func newScope(v *state.View, book *reserve.Book, job *apiv1.Job, in string, run reserve.Span) *Scope {
	return &Scope{v: v, book: book, in: book.Named(in), run: run, job: job.Id, signal: job.Spec.WarnSignal}
}

// keeper returns the reservation that keeps a whole node from the job during a run, or nil.
func (c *Scope) keeper(node uint32, run reserve.Span) *apiv1.Reservation {
	if r := c.book.KeeperBesides(node, c.in, run, c.crosses); r != nil || c.in != nil && c.book.Has(c.in, node) {
		return r
	}
	for _, r := range c.book.On(node) {
		if r.MaxStartDelayS > 0 && !reserve.Lends(r, c.signal) && reserve.Meets(r, run) {
			return r
		}
	}
	return nil
}

// ScopeOf says in which reservation a job is placed, or refuses it. old is the attempt if it gets another placement: that stays where it was.
func (t *Table) ScopeOf(v *state.View, p *logv1.Place, job *apiv1.Job, old *apiv1.Attempt, leeway Leeway) (*Scope, *apiv1.ErrorDetail) {
	if v.Level() < level.Reservations {
		return nil, nil
	}
	subject := txn.JobSubject(job.Id)
	leeway.MayBeCapped = leeway.MayBeCapped && old == nil // Further nodes must be free for the limit that the attempt has.
	c := newScope(v, t.Book(v), job, p.Reservation, runOf(v.Now().Seconds, leeway.LeastS(job.Status.TimeLimitS)))
	if leeway.CrossesMaintenance {
		c.crossesMaintenanceFrom = c.run.Begin + int64(leeway.NoticeS)
	}
	wanted := WantedReservations(job.Spec)
	switch {
	case old != nil && p.Reservation != old.Reservation:
		return nil, txn.Refuse("RESERVATION_FOREIGN", subject, "attempt %d of job %d is in reservation %q and stays there", old.Number, job.Id, old.Reservation)
	case old != nil:
		return c, nil
	case p.Reservation == "" && len(wanted) > 0:
		return nil, txn.Refuse("RESERVATION_MISSING", subject, "job %d runs in reservation %s only", job.Id, job.Spec.Reservation)
	case p.Reservation == "":
		return c, nil
	case c.in == nil:
		return nil, txn.Refuse("RESERVATION_UNKNOWN", "reservation "+p.Reservation, "there is no reservation %s", p.Reservation)
	case len(wanted) == 0 && !c.in.Magnetic || len(wanted) > 0 && !slices.Contains(wanted, p.Reservation):
		return nil, txn.Refuse("RESERVATION_FOREIGN", subject, "job %d did not ask for reservation %s", job.Id, p.Reservation)
	case !reserve.Allows(c.in, JobIn(v, job)):
		return nil, txn.Refuse("RESERVATION_FOREIGN", subject, "job %d may not use reservation %s", job.Id, p.Reservation)
	}
	c.run = limitToReservation(v, job, c.in, c.run)
	if !reserve.Fits(c.in, c.run) {
		return nil, txn.Refuse("RESERVATION_TIME", subject, "job %d would not run within the time of reservation %s", job.Id, p.Reservation)
	}
	return c, nil
}

// limitToReservation is the time that a job has which begins now in a reservation. One that ran there before has what is left of the reservation, though its
// limit may be longer: after a failure it would not find its way back otherwise.
func limitToReservation(v *state.View, job *apiv1.Job, r *apiv1.Reservation, run reserve.Span) reserve.Span {
	last := v.Attempt(job.Id, job.Status.Attempt)
	if r == nil || r.Flex || last == nil || last.Reservation != r.Name {
		return run
	}
	if s, more := reserve.At(r, run.Begin); more && s.Begin <= run.Begin && s.End < run.End {
		run.End = s.End
	}
	return run
}

// TimeLimitOf is the time limit of an attempt in seconds that is placed now.
func (t *Table) TimeLimitOf(v *state.View, p *logv1.Place, job *apiv1.Job, old *apiv1.Attempt) uint32 {
	if p.Reservation == "" || v.Level() < level.Reservations {
		return job.Status.TimeLimitS
	}
	if old != nil {
		return old.TimeLimitS
	}
	run := runOf(v.Now().Seconds, job.Status.TimeLimitS)
	if within := limitToReservation(v, job, t.Book(v).Named(p.Reservation), run); within != run {
		return uint32(min(within.End-within.Begin, int64(state.Unlimited)-1))
	}
	return job.Status.TimeLimitS
}

// WantedReservations returns the names of the reservations that a job asks for, in its order.
func WantedReservations(spec *apiv1.JobSpec) []string {
	if spec.GetReservation() == "" {
		return nil
	}
	return strings.Split(spec.Reservation, ",")
}

// runOf is the longest time that a job may run which begins now.
func runOf(now int64, limitS uint32) reserve.Span {
	if limitS == state.Unlimited || limitS == 0 {
		return reserve.Span{Begin: now, End: reserve.Ever}
	}
	return reserve.Span{Begin: now, End: now + int64(limitS)}
}

// CheckNode says why a job may not have a node; nil if it may. A nil Scope allows every node.
func (c *Scope) CheckNode(n *apiv1.Node) *apiv1.ErrorDetail {
	if c == nil {
		return nil
	}
	subject := "node " + n.Spec.Name
	// A job that restarts in place keeps nodes that a REPLACE reservation has given up since.
	if c.in != nil && !mayLeave(c.in) && !c.in.ReplaceAllocated && !c.book.Has(c.in, n.Number) {
		return txn.Refuse("NODE_NOT_IN_RESERVATION", subject, "node %s is not in reservation %s", n.Spec.Name, c.in.Name)
	}
	if keeper := c.keeper(n.Number, c.run); keeper != nil {
		at, _ := reserve.At(keeper, c.run.Begin)
		return txn.Refuse("NODE_RESERVED", subject, "node %s is in reservation %s from %s to %s", n.Spec.Name, keeper.Name, txn.FormatTime(at.Begin), txn.FormatTime(at.End))
	}
	return nil
}

// CheckWanted checks that the reservations which a job asks for exist, and that its owner may use them.
func CheckWanted(v *state.View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	wanted := WantedReservations(spec)
	if len(wanted) == 0 {
		return nil
	}
	if refusal := bounds.CheckText("reservation", spec.Reservation, bounds.MaxNameBytes); refusal != nil {
		return refusal
	}
	account, qos := quota.Named(v, spec, owner)
	who := reserve.Job{User: owner.GetName(), Accounts: accountsAbove(v, account), Qos: qosInLists(v, qos), Groups: usergroups.Of(v, owner.GetName())}
	for _, name := range wanted {
		r := v.Entry(state.EntryReservation.Key(name)).GetReservation()
		switch {
		case r == nil:
			return txn.Refuse("RESERVATION_UNKNOWN", "reservation "+name, "there is no reservation %q; `scontrol show reservation` lists them", name)
		case r.Maintenance && audience(r) == "":
			return txn.Refuse("RESERVATION_FOREIGN", "reservation "+name, "reservation %s is for maintenance: nothing runs there", name)
		case r.FloatS > 0:
			return txn.Refuse("RESERVATION_FOREIGN", "reservation "+name, "reservation %s is TIME_FLOAT and never begins: submit without --reservation", name)
		case owner.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_USER && !reserve.Allows(r, who):
			return txn.Refuse("RESERVATION_FOREIGN", "reservation "+name, "the job may not use reservation %s: it is for %s", name, audience(r))
		}
	}
	return nil
}

// audience says who may use a reservation.
func audience(r *apiv1.Reservation) string {
	var parts []string
	for _, list := range []struct {
		what  string
		names []string
	}{{"users", r.Users}, {"groups", r.Groups}, {"accounts", r.Accounts}, {"QOS", r.Qos}} {
		if len(list.names) > 0 {
			parts = append(parts, list.what+" "+listed(list.names))
		}
	}
	return strings.Join(parts, " with ")
}

// CheckLonger checks that a job with nodes may run for longer without meeting a reservation there.
func (t *Table) CheckLonger(v *state.View, job *apiv1.Job, a *apiv1.Attempt, limitS uint32) *apiv1.ErrorDetail {
	if v.Level() < level.Reservations || !records.IsLive(a) || limitS <= a.TimeLimitS {
		return nil
	}
	longer := &apiv1.Attempt{PlaceTime: a.PlaceTime, StartTime: a.StartTime, TimeLimitS: limitS, Suspension: a.Suspension}
	c := newScope(v, t.Book(v), job, a.Reservation, reserve.Span{Begin: v.Now().Seconds, End: endOfRun(longer)})
	before := reserve.Span{Begin: c.run.Begin, End: endOfRun(a)}
	if newScope(v, t.Book(v), job, a.Reservation, before).checkCounted(job, a) == nil { // Otherwise it was there first.
		if refusal := c.checkCounted(job, a); refusal != nil {
			return refusal
		}
	}
	for _, number := range records.NodesOf(a.Placement) {
		if c.keeper(number, before) != nil { // It was there first.
			continue
		}
		if keeper := c.keeper(number, c.run); keeper != nil {
			at, _ := reserve.At(keeper, c.run.Begin)
			return txn.Refuse("NODE_RESERVED", txn.JobSubject(job.Id), "job %d would still run on node %s when reservation %s begins there, at %s", job.Id,
				v.Node(number).Spec.Name, keeper.Name, txn.FormatTime(at.Begin))
		}
	}
	if c.in != nil && !reserve.Fits(c.in, c.run) && reserve.Fits(c.in, before) {
		return txn.Refuse("RESERVATION_TIME", txn.JobSubject(job.Id), "job %d would still run when the time of reservation %s ends", job.Id, c.in.Name)
	}
	return nil
}

// checkCounted checks an attempt against the reservations of cores, GPUs and licences.
func (c *Scope) checkCounted(job *apiv1.Job, a *apiv1.Attempt) *apiv1.ErrorDetail {
	for _, g := range a.Placement.GetGroups() {
		for _, number := range g.Nodes {
			if refusal := c.CheckShares(c.v.Node(number), g); refusal != nil {
				return refusal
			}
		}
	}
	return c.CheckLicenses(job)
}
