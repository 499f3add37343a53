package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"

	"github.com/muster-hpc/muster/fsm/planted"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
)

const (
	// maxReservations bounds the reservations: they are looked through when one is made.
	maxReservations = 1000
	// maxEntitled bounds the names in each list of who may use a reservation.
	maxEntitled = 1000
)

// BookOf returns all reservations of a view.
func BookOf(v *View) *reserve.Book {
	return reserve.Open(func(yield func(*apiv1.Reservation) bool) {
		for e := range v.Entries(state.EntryReservation) {
			if !yield(e.GetReservation()) {
				return
			}
		}
	})
}

// reservations returns the book of the present state. It is made anew when a reservation has changed.
func (m *Machine) reservations() *reserve.Book {
	if m.book == nil {
		m.book = BookOf(&m.s.View)
	}
	return m.book
}

func (m *Machine) putReservation(r *apiv1.Reservation) {
	m.book = nil
	m.s.PutEntry(&logv1.Entry{Key: state.EntryReservation.Key(r.Name), Revision: m.rev, Item: &logv1.Entry_Reservation{Reservation: r}})
}

func (m *Machine) removeReservation(name string) {
	m.book = nil
	m.s.RemoveEntry(state.EntryReservation.Key(name))
}

// changeReservation makes, changes, removes a reservation, or leaves out a time of it.
func (m *Machine) changeReservation(c *logv1.ChangeReservation) *logv1.Result {
	request := c.GetRequest()
	name := request.GetCreate().GetName() + request.GetUpdate().GetName() + request.GetRemove() + request.GetSkip()
	subject := "reservation " + name
	old := m.reservations().Named(name)
	if c.Expected != nil && CompareRevisions(c.Expected, m.s.Entry(state.EntryReservation.Key(name)).GetRevision()) != 0 {
		return refused(refuse("RESERVATION_CHANGED", subject, "reservation %s was changed meanwhile; look at it again", name))
	}
	if request.GetCreate() != nil {
		if old != nil {
			return refused(refuse("RESERVATION_EXISTS", subject, "there is a reservation %s already; update it, or choose another name", name))
		}
		return m.setReservation(request.GetCreate(), nil, c.Nodes)
	}
	if request.GetChange() != nil && old == nil {
		return refused(refuse("RESERVATION_UNKNOWN", subject, "there is no reservation %s", name))
	}
	switch change := request.GetChange().(type) {
	case *apiv1.ChangeReservationRequest_Update:
		return m.setReservation(change.Update, old, c.Nodes)
	case *apiv1.ChangeReservationRequest_Remove:
		m.removeReservation(name)
	case *apiv1.ChangeReservationRequest_Skip:
		span, _ := reserve.At(old, m.now().Seconds)
		next, again := reserve.At(old, span.End)
		if !again {
			return refused(refuse("RESERVATION_ONCE", subject, "reservation %s does not come again; delete it instead of leaving out a time", name))
		}
		m.putReservation(during(old, next))
	default:
		return refused(refuse("CHANGE_MISSING", "change", "the request does not say what to do with the reservation"))
	}
	return &logv1.Result{}
}

// during is a reservation at another time.
func during(r *apiv1.Reservation, s reserve.Span) *apiv1.Reservation {
	next := copyReservation(r)
	next.StartTime, next.EndTime = &timestamppb.Timestamp{Seconds: s.Begin}, &timestamppb.Timestamp{Seconds: s.End}
	return next
}

// copyReservation returns a shallow copy.
func copyReservation(r *apiv1.Reservation) *apiv1.Reservation {
	return &apiv1.Reservation{
		Name: r.Name, StartTime: r.StartTime, EndTime: r.EndTime, Recurrence: r.Recurrence, Nodes: r.Nodes, NodeList: r.NodeList, NodeCount: r.NodeCount,
		Constraint: r.Constraint, Partition: r.Partition, OneBlock: r.OneBlock, Users: r.Users, Accounts: r.Accounts, Qos: r.Qos, Maintenance: r.Maintenance,
		Overlap: r.Overlap, Flex: r.Flex, Magnetic: r.Magnetic, Spares: r.Spares, Lend: r.Lend, Licenses: r.Licenses, Owner: r.Owner, Comment: r.Comment,
		IgnoreJobs: r.IgnoreJobs, UtcOffsetS: r.UtcOffsetS,
	}
}

// setReservation stores a reservation that can be honoured. chosen are its nodes if it does not name them.
func (m *Machine) setReservation(asked, old *apiv1.Reservation, chosen []uint32) *logv1.Result {
	if asked.GetStartTime().CheckValid() != nil || asked.GetEndTime().CheckValid() != nil {
		return refused(refuse("RESERVATION_INVALID", "reservation "+asked.Name, "reservation %s needs a begin and an end", asked.Name))
	}
	r := copyReservation(asked)
	r.StartTime = &timestamppb.Timestamp{Seconds: asked.GetStartTime().GetSeconds()}
	r.EndTime = &timestamppb.Timestamp{Seconds: asked.GetEndTime().GetSeconds()}
	if old == nil || r.Owner == "" {
		r.Owner = m.cmd.Principal.Name
	}
	if refusal := cmp.Or(checkReservation(r, m.now().Seconds, m.s.Level()), m.checkEntitled(r)); refusal != nil {
		return refused(refusal)
	}
	if old == nil && m.reservations().Len() >= maxReservations {
		return refused(refuse("RESERVATIONS_TOO_MANY", "reservation "+r.Name, "there are %d reservations, which is the limit; delete some", maxReservations))
	}
	if refusal := m.setNodes(r, chosen); refusal != nil {
		return refused(refusal)
	}
	h := newHonour(&m.s.View, m.reservations(), r, old)
	for _, n := range r.Nodes {
		h.look(n)
	}
	if h.hindered > 0 {
		return refused(refuse("RESERVATION_IMPOSSIBLE", "reservation "+r.Name, "reservation %s has %d nodes from %s on: %s; %s", r.Name, len(r.Nodes),
			clock(h.begin), h.why(), h.remedy()))
	}
	m.putReservation(r)
	return &logv1.Result{}
}

// checkEntitled refuses accounts and qualities of service that the cluster does not have, if it has any: a slip of the pen would keep everybody out.
func (m *Machine) checkEntitled(r *apiv1.Reservation) *apiv1.ErrorDetail {
	for _, list := range []struct {
		kind  state.EntryKind
		what  string
		names []string
	}{{state.EntryAccount, "account", r.Accounts}, {state.EntryQos, "QOS", r.Qos}} {
		for range m.s.Entries(list.kind) { // There are some.
			for _, name := range list.names {
				namesNoQos := list.kind == state.EntryQos && name == quota.Normal && m.s.Level() >= level.ClosedLists
				if m.s.Entry(list.kind.Key(name)) == nil && name != state.RootAccount && !namesNoQos {
					return refuse("RESERVATION_INVALID", "reservation "+r.Name, "there is no %s %s, so that nobody could use reservation %s by it", list.what, name, r.Name)
				}
			}
			break
		}
	}
	return nil
}

// checkReservation checks what can be seen without the state.
func checkReservation(r *apiv1.Reservation, now int64, clusterLevel uint32) *apiv1.ErrorDetail {
	bad := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return refuse("RESERVATION_INVALID", "reservation "+r.Name, sentence, args...)
	}
	if !validName(r.Name) {
		return bad("%q is no name for a reservation: letters, digits, '_', '-' and '.' are allowed", r.Name)
	}
	first := reserve.First(r)
	period := reserve.Period(r)
	switch {
	case first.Begin <= 0 || first.End <= first.Begin:
		return bad("reservation %s ends at %s, which is not after its begin at %s", r.Name, clock(first.End), clock(first.Begin))
	case first.End <= now:
		return bad("reservation %s would be over: it ends at %s, and it is %s", r.Name, clock(first.End), clock(now))
	case period > 0 && first.End-first.Begin > period:
		return bad("reservation %s is longer than the time after which it comes again", r.Name)
	case !reserve.Falls(r, first.Begin):
		return bad("reservation %s does not begin on a day on which it comes again: %s", r.Name, clock(first.Begin))
	case r.UtcOffsetS < -86_400 || r.UtcOffsetS > 86_400:
		return bad("an offset of %d s from UTC is more than a day", r.UtcOffsetS)
	case r.Maintenance && len(r.Users)+len(r.Accounts)+len(r.Qos) > 0 && clusterLevel < level.MaintenanceUsers:
		return bad("nobody may use nodes during maintenance; leave out users, accounts and QOS, or the flag MAINT")
	case r.Maintenance && (r.Magnetic || r.Flex || r.Lend || r.Spares > 0):
		return bad("nothing runs during maintenance: MAGNETIC, FLEX, lending and spares mean nothing there")
	case !r.Maintenance && len(r.Users)+len(r.Accounts)+len(r.Qos) == 0:
		return bad("nobody could use reservation %s: name users, accounts or QOS, or give it the flag MAINT", r.Name)
	case len(r.Licenses) > 0:
		return bad("licences can't be reserved yet; leave them out")
	}
	for _, list := range [][]string{r.Users, r.Accounts, r.Qos} {
		if len(list) > maxEntitled {
			return bad("a list of who may use a reservation has %d names; at most %d are possible", len(list), maxEntitled)
		}
		for _, name := range list {
			if name == "" || len(name) > maxNameBytes || strings.HasPrefix(name, "-") {
				return bad("%q is nobody who could use a reservation; those who may are listed, and nobody else", name)
			}
		}
	}
	return checkText("comment", r.Comment, maxNameBytes)
}

// setNodes fills in the nodes of a reservation: those chosen, those named, or those of its partition.
func (m *Machine) setNodes(r *apiv1.Reservation, chosen []uint32) *apiv1.ErrorDetail {
	subject := "reservation " + r.Name
	var members *NodeSet
	if r.Partition != "" {
		if members = m.s.PartitionNodes(r.Partition); members == nil {
			return unknownPartition(&m.s.View, r.Partition)
		}
	}
	whole := r.NodeList == state.AllNodes || r.NodeList == "" && r.NodeCount == 0 && r.Constraint == ""
	switch {
	case len(chosen) > 0:
		r.Nodes = slices.Clone(chosen)
	case whole && members != nil:
		r.Nodes = slices.Collect(members.All())
	case r.NodeList == state.AllNodes:
		r.Nodes = nil
		for n := range m.s.Nodes() {
			r.Nodes = append(r.Nodes, n.Number)
		}
	case r.NodeList != "":
		names, err := notation.Expand(r.NodeList)
		if err != nil {
			return refuse("RESERVATION_INVALID", subject, "%s", err.Error())
		}
		r.Nodes = nil
		for _, name := range names {
			n := m.s.NodeByName(name)
			if n == nil {
				return refuse("NODE_UNKNOWN", "node "+name, "there is no node %s in this cluster", name)
			}
			r.Nodes = append(r.Nodes, n.Number)
		}
	default:
		return refuse("RESERVATION_INVALID", subject, "reservation %s has no nodes: name them, or say how many it is to have", r.Name)
	}
	slices.Sort(r.Nodes)
	r.Nodes = slices.Compact(r.Nodes)
	return m.checkNodes(r, members)
}

// checkNodes checks that the nodes of a reservation are what it asks for, and names them.
func (m *Machine) checkNodes(r *apiv1.Reservation, members *NodeSet) *apiv1.ErrorDetail {
	subject := "reservation " + r.Name
	suits, refusal := suitable(r)
	if refusal != nil {
		return refusal
	}
	var names []string
	block := ""
	for i, number := range r.Nodes {
		n := m.s.Node(number)
		switch {
		case n == nil:
			return refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", number), "there is no node with the number %d", number)
		case members != nil && !members.Has(number):
			return refuse("NODE_NOT_IN_PARTITION", subject, "node %s is not in partition %s", n.Spec.Name, r.Partition)
		case !suits(n):
			return refuse("RESERVATION_INVALID", subject, "node %s does not have the features %s", n.Spec.Name, r.Constraint)
		case r.OneBlock && (n.Spec.Block == "" || i > 0 && n.Spec.Block != block):
			return refuse("RESERVATION_INVALID", subject, "the nodes of reservation %s are not all in one block", r.Name)
		}
		block = n.Spec.Block
		names = append(names, n.Spec.Name)
	}
	switch {
	case len(names) == 0:
		return refuse("RESERVATION_INVALID", subject, "reservation %s has no nodes: the cluster has none that it asks for", r.Name)
	case r.NodeCount > 0 && int(r.NodeCount) != len(names):
		return refuse("RESERVATION_INVALID", subject, "reservation %s is to have %d nodes, and %d are named", r.Name, r.NodeCount, len(names))
	case int(r.Spares) >= len(names):
		return refuse("RESERVATION_INVALID", subject, "reservation %s has %d nodes; %d of them can't be spares", r.Name, len(names), r.Spares)
	}
	notation.Sort(names)
	r.NodeList = notation.Fold(names)
	return nil
}

// turnReservations removes reservations that are over, and moves those that come again to their next time.
func (m *Machine) turnReservations() {
	if m.s.Level() < level.Reservations {
		return
	}
	now := m.now().Seconds
	for _, e := range slices.Collect(m.s.Entries(state.EntryReservation)) {
		r := e.GetReservation()
		if now < r.EndTime.Seconds {
			continue
		}
		if next, again := reserve.At(r, now); again {
			m.putReservation(during(r, next))
		} else {
			m.removeReservation(r.Name)
		}
	}
}

// accountsAbove returns an account and those above it.
func accountsAbove(v *View, name string) []string {
	return slices.Collect(iter.Seq[string](v.Sums().Above(name)))
}

// JobIn says who a job is for reservations.
func JobIn(v *View, j *apiv1.Job) reserve.Job {
	return reserve.Job{User: j.Owner.User, Accounts: accountsAbove(v, j.Spec.Account), Qos: qosInLists(v, j.Spec.Qos)}
}

// qosInLists returns the name by which a reservation lists a job's QOS.
func qosInLists(v *View, qos string) string {
	if v.Level() < level.ClosedLists {
		return qos
	}
	return quota.Called(v, qos)
}

// reserved tells which nodes a job may have, as far as reservations matter.
type reserved struct {
	book *reserve.Book
	in   *apiv1.Reservation
	run  reserve.Span
}

// reservedFor says in which reservation a job is placed, or refuses it. old is the attempt if it gets another placement: that stays where it was.
func (m *Machine) reservedFor(p *logv1.Place, job *apiv1.Job, old *apiv1.Attempt) (*reserved, *apiv1.ErrorDetail) {
	if m.s.Level() < level.Reservations || planted.Active(m.faults.IgnoreReservations) {
		return nil, nil
	}
	subject := jobSubject(job.Id)
	c := &reserved{book: m.reservations(), run: runOf(m.now().Seconds, job.Status.TimeLimitS)}
	c.in = c.book.Named(p.Reservation)
	wanted := WantedReservations(job.Spec)
	switch {
	case old != nil && p.Reservation != old.Reservation:
		return nil, refuse("RESERVATION_FOREIGN", subject, "attempt %d of job %d is in reservation %q and stays there", old.Number, job.Id, old.Reservation)
	case old != nil:
		return c, nil
	case p.Reservation == "" && len(wanted) > 0:
		return nil, refuse("RESERVATION_MISSING", subject, "job %d runs in reservation %s only", job.Id, job.Spec.Reservation)
	case p.Reservation == "":
		return c, nil
	case c.in == nil:
		return nil, refuse("RESERVATION_UNKNOWN", "reservation "+p.Reservation, "there is no reservation %s", p.Reservation)
	case len(wanted) == 0 && !c.in.Magnetic || len(wanted) > 0 && !slices.Contains(wanted, p.Reservation):
		return nil, refuse("RESERVATION_FOREIGN", subject, "job %d did not ask for reservation %s", job.Id, p.Reservation)
	case !reserve.Allows(c.in, JobIn(&m.s.View, job)):
		return nil, refuse("RESERVATION_FOREIGN", subject, "job %d may not use reservation %s", job.Id, p.Reservation)
	}
	c.run = m.withinIts(job, c.in, c.run)
	if !reserve.Fits(c.in, c.run) {
		return nil, refuse("RESERVATION_TIME", subject, "job %d would not run within the time of reservation %s", job.Id, p.Reservation)
	}
	return c, nil
}

// withinIts is the time that a job has which begins now in a reservation. One that ran there before has what is left of the reservation, though its
// limit may be longer: after a failure it would not find its way back otherwise.
func (m *Machine) withinIts(job *apiv1.Job, r *apiv1.Reservation, run reserve.Span) reserve.Span {
	last := m.lastAttempt(job)
	if r == nil || r.Flex || last == nil || last.Reservation != r.Name {
		return run
	}
	if s, more := reserve.At(r, run.Begin); more && s.Begin <= run.Begin && s.End < run.End {
		run.End = s.End
	}
	return run
}

// limitIn is the time limit of an attempt in seconds that is placed now.
func (m *Machine) limitIn(p *logv1.Place, job *apiv1.Job, old *apiv1.Attempt) uint32 {
	if p.Reservation == "" || m.s.Level() < level.Reservations {
		return job.Status.TimeLimitS
	}
	if old != nil {
		return old.TimeLimitS
	}
	run := runOf(m.now().Seconds, job.Status.TimeLimitS)
	if within := m.withinIts(job, m.reservations().Named(p.Reservation), run); within != run {
		return uint32(min(within.End-within.Begin, int64(Unlimited)-1))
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
	if limitS == Unlimited || limitS == 0 {
		return reserve.Span{Begin: now, End: reserve.Ever}
	}
	return reserve.Span{Begin: now, End: now + int64(limitS)}
}

// refuse says why a job may not have a node; nil if it may.
func (c *reserved) refuse(n *apiv1.Node) *apiv1.ErrorDetail {
	if c == nil {
		return nil
	}
	subject := "node " + n.Spec.Name
	if c.in != nil && !c.in.Flex && !c.book.Has(c.in, n.Number) {
		return refuse("NODE_NOT_IN_RESERVATION", subject, "node %s is not in reservation %s", n.Spec.Name, c.in.Name)
	}
	if keeper := c.book.Keeper(n.Number, c.in, c.run); keeper != nil {
		at, _ := reserve.At(keeper, c.run.Begin)
		return refuse("NODE_RESERVED", subject, "node %s is in reservation %s from %s to %s", n.Spec.Name, keeper.Name, clock(at.Begin), clock(at.End))
	}
	return nil
}

// checkWanted checks that the reservations which a job asks for exist, and that its owner may use them.
func checkWanted(v *View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	wanted := WantedReservations(spec)
	if len(wanted) == 0 {
		return nil
	}
	if refusal := checkText("reservation", spec.Reservation, maxNameBytes); refusal != nil {
		return refusal
	}
	account, qos := quota.Named(v, spec, owner)
	who := reserve.Job{User: owner.GetName(), Accounts: accountsAbove(v, account), Qos: qosInLists(v, qos)}
	for _, name := range wanted {
		r := v.Entry(state.EntryReservation.Key(name)).GetReservation()
		switch {
		case r == nil:
			return refuse("RESERVATION_UNKNOWN", "reservation "+name, "there is no reservation %q; `scontrol show reservation` lists them", name)
		case r.Maintenance && audience(r) == "":
			return refuse("RESERVATION_FOREIGN", "reservation "+name, "reservation %s is for maintenance: nothing runs there", name)
		case owner.GetKind() == userKind && !reserve.Allows(r, who):
			return refuse("RESERVATION_FOREIGN", "reservation "+name, "the job may not use reservation %s: it is for %s", name, audience(r))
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
	}{{"users", r.Users}, {"accounts", r.Accounts}, {"QOS", r.Qos}} {
		if len(list.names) > 0 {
			parts = append(parts, list.what+" "+listed(list.names))
		}
	}
	return strings.Join(parts, " with ")
}

// moveTo changes the reservation in which a waiting job runs; empty means none.
func (m *Machine) moveTo(job *apiv1.Job, reservation string) *apiv1.ErrorDetail {
	if job.Status.State != jobPending {
		return refuse("JOB_NOT_PENDING", jobSubject(job.Id), "job %d does not wait any more; it stays where it is", job.Id)
	}
	moved := state.CopyJobSpec(job.Spec)
	moved.Reservation = reservation
	if refusal := checkWanted(&m.s.View, moved, &apiv1.Principal{Kind: userKind, Uid: job.Owner.Uid, Name: job.Owner.User}); refusal != nil {
		return refusal
	}
	m.stopKeeping(m.lastAttempt(job))
	m.changeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { spec.Reservation = reservation })
	return nil
}

// checkLonger checks that a job with nodes may run for longer without meeting a reservation there.
func (m *Machine) checkLonger(job *apiv1.Job, a *apiv1.Attempt, limitS uint32) *apiv1.ErrorDetail {
	if m.s.Level() < level.Reservations || !isLive(a) || limitS <= a.TimeLimitS {
		return nil
	}
	longer := &apiv1.Attempt{PlaceTime: a.PlaceTime, StartTime: a.StartTime, TimeLimitS: limitS, Suspension: a.Suspension}
	c := &reserved{book: m.reservations(), run: reserve.Span{Begin: m.now().Seconds, End: endOfRun(longer)}}
	c.in = c.book.Named(a.Reservation)
	before := reserve.Span{Begin: c.run.Begin, End: endOfRun(a)}
	for _, number := range nodesOf(a.Placement) {
		if c.book.Keeper(number, c.in, before) != nil { // It was there first.
			continue
		}
		if keeper := c.book.Keeper(number, c.in, c.run); keeper != nil {
			at, _ := reserve.At(keeper, c.run.Begin)
			return refuse("NODE_RESERVED", jobSubject(job.Id), "job %d would still run on node %s when reservation %s begins there, at %s", job.Id,
				m.s.Node(number).Spec.Name, keeper.Name, clock(at.Begin))
		}
	}
	if c.in != nil && !reserve.Fits(c.in, c.run) && reserve.Fits(c.in, before) {
		return refuse("RESERVATION_TIME", jobSubject(job.Id), "job %d would still run when the time of reservation %s ends", job.Id, c.in.Name)
	}
	return nil
}
