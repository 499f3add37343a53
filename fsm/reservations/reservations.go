package reservations

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// maxReservations bounds the reservations: they are looked through when one is made.
	maxReservations = 1000
	// maxEntitled bounds the names in each list of who may use a reservation.
	maxEntitled = 1000
	// floatStepS is how far a floating reservation is moved at a time. Each move makes the planner look at all jobs again.
	floatStepS = 60
)

// BookOf returns all reservations of a view.
func BookOf(v *state.View) *reserve.Book {
	return reserve.Open(func(yield func(*apiv1.Reservation) bool) {
		for e := range v.Entries(state.EntryReservation) {
			if !yield(e.GetReservation()) {
				return
			}
		}
	})
}

// Table changes the reservations in a state, and caches their book. The zero value is ready. A state that is replaced needs a new Table.
type Table struct {
	// book is nil if a reservation changed since it was made.
	book *reserve.Book
}

// Book returns the book of the present state. It is made anew when a reservation has changed.
func (t *Table) Book(v *state.View) *reserve.Book {
	if t.book == nil {
		t.book = BookOf(v)
	}
	return t.book
}

func (t *Table) putReservation(tx txn.Tx, r *apiv1.Reservation) {
	CountUsage(tx)
	t.book = nil
	tx.State.PutEntry(&logv1.Entry{Key: state.EntryReservation.Key(r.Name), Revision: tx.Revision, Item: &logv1.Entry_Reservation{Reservation: r}})
}

func (t *Table) removeReservation(tx txn.Tx, name string) {
	CountUsage(tx)
	t.book = nil
	tx.State.RemoveEntry(state.EntryReservation.Key(name))
}

// Change makes, changes, removes a reservation, or leaves out a time of it.
func (t *Table) Change(tx txn.Tx, c *logv1.ChangeReservation) *logv1.Result {
	request := c.GetRequest()
	name := request.GetCreate().GetName() + request.GetUpdate().GetName() + request.GetRemove() + request.GetSkip()
	subject := "reservation " + name
	old := t.Book(tx.View()).Named(name)
	if c.Expected != nil && records.CompareRevisions(c.Expected, tx.State.Entry(state.EntryReservation.Key(name)).GetRevision()) != 0 {
		return txn.Refused(txn.Refuse("RESERVATION_CHANGED", subject, "reservation %s was changed meanwhile; look at it again", name))
	}
	if refusal := checkName(request, name, old); refusal != nil {
		return txn.Refused(refusal)
	}
	switch change := request.GetChange().(type) {
	case *apiv1.ChangeReservationRequest_Create:
		return t.setReservation(tx, change.Create, nil, c.Nodes)
	case *apiv1.ChangeReservationRequest_Update:
		return t.setReservation(tx, change.Update, old, c.Nodes)
	case *apiv1.ChangeReservationRequest_Remove:
		t.removeReservation(tx, name)
	case *apiv1.ChangeReservationRequest_Skip:
		span, _ := reserve.At(old, tx.Now().Seconds)
		next, again := reserve.At(old, span.End)
		if !again {
			return txn.Refused(txn.Refuse("RESERVATION_ONCE", subject, "reservation %s does not recur; delete it instead of skipping an occurrence", name))
		}
		t.putReservation(tx, during(old, next))
	default:
		return txn.Refused(txn.Refuse("CHANGE_MISSING", "change", "the request does not say what to do with the reservation"))
	}
	return &logv1.Result{}
}

// checkName checks that the name of a new reservation is free, and that any other exists. old has the name now.
func checkName(request *apiv1.ChangeReservationRequest, name string, old *apiv1.Reservation) *apiv1.ErrorDetail {
	switch isNew := request.GetCreate() != nil; {
	case isNew && old != nil:
		return txn.Refuse("RESERVATION_EXISTS", "reservation "+name, "there is a reservation %s already; update it, or choose another name", name)
	case !isNew && request.GetChange() != nil && old == nil:
		return txn.Refuse("RESERVATION_UNKNOWN", "reservation "+name, "there is no reservation %s", name)
	}
	return nil
}

// Check says why Change would refuse a creation or an update.
func Check(v *state.View, request *apiv1.ChangeReservationRequest, chosen []uint32) *apiv1.ErrorDetail {
	r, book := cmp.Or(request.GetCreate(), request.GetUpdate()), BookOf(v)
	_, refusal := complete(v, book, r, chosen)
	return cmp.Or(checkName(request, r.Name, book.Named(r.Name)), refusal)
}

// Preview returns the view that a creation, an update or a removal would lead to, or says why Change would refuse it.
func Preview(v *state.View, request *apiv1.ChangeReservationRequest, chosen []uint32) (*state.View, *apiv1.ErrorDetail) {
	asked, book := cmp.Or(request.GetCreate(), request.GetUpdate()), BookOf(v)
	name := asked.GetName() + request.GetRemove()
	if refusal := checkName(request, name, book.Named(name)); refusal != nil {
		return nil, refusal
	}
	key := state.EntryReservation.Key(name)
	var put []*logv1.Entry
	removed := []string{key}
	if asked != nil {
		r, refusal := complete(v, book, asked, chosen)
		if refusal != nil {
			return nil, refusal
		}
		put, removed = []*logv1.Entry{{Key: key, Item: &logv1.Entry_Reservation{Reservation: r}}}, nil
	}
	after, err := v.Preview(v.Configuration(), put, removed)
	if err != nil {
		panic("fsm: stored configuration: " + err.Error()) // Apply has expanded the same lists.
	}
	return after, nil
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
		IgnoreJobs: r.IgnoreJobs, UtcOffsetS: r.UtcOffsetS, StaticNodes: r.StaticNodes, ReplaceAllocated: r.ReplaceAllocated,
		PartitionNodes: r.PartitionNodes, PurgeAfterS: r.PurgeAfterS, FloatS: r.FloatS, Groups: r.Groups, MaxStartDelayS: r.MaxStartDelayS,
		AnyNodes: r.AnyNodes, Cores: r.Cores, Gpus: r.Gpus, GpuType: r.GpuType, Shares: r.Shares, Preempt: r.Preempt,
		AnnounceTime: r.AnnounceTime,
	}
}

// setReservation stores a reservation that can be honoured. chosen are its nodes if it does not name them.
func (t *Table) setReservation(tx txn.Tx, asked, old *apiv1.Reservation, chosen []uint32) *logv1.Result {
	r, refusal := complete(tx.View(), t.Book(tx.View()), asked, chosen)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	if old == nil || r.Owner == "" {
		r.Owner = tx.Caller().Name
	}
	r.AnnounceTime = announceTimeOf(tx.View(), r, old)
	t.putReservation(tx, r)
	return &logv1.Result{}
}

// complete returns a reservation as it would be stored, or why it cannot be honoured.
func complete(v *state.View, book *reserve.Book, asked *apiv1.Reservation, chosen []uint32) (*apiv1.Reservation, *apiv1.ErrorDetail) {
	if asked.GetStartTime().CheckValid() != nil || asked.GetEndTime().CheckValid() != nil {
		return nil, txn.Refuse("RESERVATION_INVALID", "reservation "+asked.Name, "reservation %s needs a begin and an end", asked.Name)
	}
	r, old := during(asked, reserve.First(asked)), book.Named(asked.Name)
	r.Shares = nil
	if refusal := cmp.Or(checkReservation(r, v.Now().Seconds, v.Level()), checkEntitled(v, r)); refusal != nil {
		return nil, refusal
	}
	if old == nil && book.Len() >= maxReservations {
		return nil, txn.Refuse("RESERVATIONS_TOO_MANY", "reservation "+r.Name, "there are %d reservations, which is the limit; delete some", maxReservations)
	}
	if refusal := setNodes(v, r, chosen); refusal != nil {
		return nil, refusal
	}
	if refusal := checkNetwork(v, r, old, chosen); refusal != nil {
		return nil, refusal
	}
	h := newHonour(v, book, r, old)
	for _, n := range r.Nodes {
		h.look(n)
	}
	if h.hindered > 0 {
		return nil, txn.Refuse("RESERVATION_IMPOSSIBLE", "reservation "+r.Name, "reservation %s has %d nodes from %s on: %s; %s", r.Name, len(r.Nodes),
			txn.FormatTime(h.begin), h.why(), h.remedy())
	}
	if isPartial(r) {
		if len(chosen) > 0 { // As with any count, failed nodes are replaced.
			r.NodeCount = uint32(len(chosen))
		}
		return r, cmp.Or(h.setShares(), h.checkLicenses())
	}
	return r, h.checkLicenses()
}

// checkEntitled refuses accounts and qualities of service that the cluster does not have, if it has any: a slip of the pen would keep everybody out.
func checkEntitled(v *state.View, r *apiv1.Reservation) *apiv1.ErrorDetail {
	for _, list := range []struct {
		kind  state.EntryKind
		what  string
		names []string
	}{{state.EntryAccount, "account", r.Accounts}, {state.EntryQos, "QOS", r.Qos}} {
		for range v.Entries(list.kind) { // There are some.
			for _, name := range list.names {
				name = strings.TrimPrefix(name, "-")
				namesNoQos := list.kind == state.EntryQos && name == quota.Normal && v.Level() >= level.ClosedLists
				if v.Entry(list.kind.Key(name)) == nil && name != state.RootAccount && !namesNoQos {
					return txn.Refuse("RESERVATION_INVALID", "reservation "+r.Name, "there is no %s %s; remove it from the access list of reservation %s", list.what, name, r.Name)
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
		return txn.Refuse("RESERVATION_INVALID", "reservation "+r.Name, sentence, args...)
	}
	if !bounds.IsName(r.Name) {
		return bad("%q is no name for a reservation: letters, digits, '_', '-' and '.' are allowed", r.Name)
	}
	first := reserve.First(r)
	period := reserve.Period(r)
	switch {
	case first.Begin <= 0 || first.End <= first.Begin:
		return bad("reservation %s ends at %s, which is not after its begin at %s", r.Name, txn.FormatTime(first.End), txn.FormatTime(first.Begin))
	case first.End <= now:
		return bad("reservation %s is in the past: it ends at %s, and the time is %s", r.Name, txn.FormatTime(first.End), txn.FormatTime(now))
	case period > 0 && first.End-first.Begin > period:
		return bad("reservation %s is longer than its recurrence period", r.Name)
	case !reserve.Falls(r, first.Begin):
		return bad("reservation %s does not begin on a day on which it comes again: %s", r.Name, txn.FormatTime(first.Begin))
	case r.UtcOffsetS < -86_400 || r.UtcOffsetS > 86_400:
		return bad("an offset of %d s from UTC is more than a day", r.UtcOffsetS)
	case r.Maintenance && audience(r) != "" && clusterLevel < level.MaintenanceUsers:
		return bad("a maintenance reservation cannot have an access list; omit users, accounts and QOS, or the flag MAINT")
	case r.Maintenance && (r.Magnetic || r.Flex || r.Lend || r.Spares > 0):
		return bad("nothing runs during maintenance: MAGNETIC, FLEX, lending and spares mean nothing there")
	case !r.Maintenance && audience(r) == "":
		return bad("reservation %s has an empty access list: name users, accounts or QOS, or give it the flag MAINT", r.Name)
	case len(r.Licenses) > 0 && clusterLevel < level.PartialReservations:
		return bad("licences can't be reserved yet; leave them out")
	}
	if problem := findFlagConflict(r); problem != "" {
		return bad("%s", problem)
	}
	for i, list := range [][]string{r.Users, r.Accounts, r.Qos, r.Groups} {
		mayDeny := i < 2 && clusterLevel >= level.ReservationFlags
		if len(list) > maxEntitled {
			return bad("a list of who may use a reservation has %d names; at most %d are possible", len(list), maxEntitled)
		}
		for _, name := range list {
			if mayDeny && strings.HasPrefix(name, "-") != strings.HasPrefix(list[0], "-") {
				return bad("a list either allows or denies (-name) all its entries, and %q and %q do both", list[0], name)
			}
			if mayDeny {
				name = strings.TrimPrefix(name, "-")
			}
			if name == "" || len(name) > bounds.MaxNameBytes || strings.HasPrefix(name, "-") {
				return bad("%q is not valid in the access list of a reservation; list only the users, accounts or QOS that may use it", name)
			}
		}
	}
	return bounds.CheckText("comment", r.Comment, bounds.MaxNameBytes)
}

// findFlagConflict says which of a reservation's flags contradict the rest of it; empty if none does.
func findFlagConflict(r *apiv1.Reservation) string {
	switch {
	case r.ReplaceAllocated && (r.NodeCount == 0 || r.StaticNodes || r.Maintenance || r.Lend || r.OneBlock):
		return "REPLACE needs NodeCnt, and excludes STATIC_ALLOC, MAINT, LEND and ONE_BLOCK"
	case r.PartitionNodes && (r.Partition == "" || r.NodeCount > 0 || r.Constraint != ""):
		return "PART_NODES needs PartitionName, and excludes NodeCnt and Features"
	case r.FloatS > 0 && (reserve.Period(r) > 0 || r.Flex || r.Magnetic || r.Lend):
		return "a TIME_FLOAT reservation never begins: it cannot repeat, or be FLEX, MAGNETIC or LEND"
	case len(r.Users) > 0 && len(r.Groups) > 0:
		return "Users and Groups exclude each other; clear one of them"
	case isPartial(r) && (r.Maintenance || r.Lend || r.MaxStartDelayS > 0 || r.Spares > 0 || r.ReplaceAllocated || r.PartitionNodes || r.OneBlock):
		return "MAINT, LEND, MaxStartDelay, Spares, REPLACE, PART_NODES and ONE_BLOCK need whole nodes; leave out the cores and GPUs"
	case r.GpuType != "" && r.Gpus == 0, slices.Contains(r.Cores, 0):
		return "a number of cores or GPUs must be at least 1"
	case r.MaxStartDelayS > 0 && (r.Maintenance || r.ReplaceAllocated || r.FloatS > 0 || r.MaxStartDelayS > bounds.MaxLeadS):
		return "MaxStartDelay is at most 7 days, and excludes MAINT, REPLACE and TIME_FLOAT"
	case r.Preempt && (!ReplacesNodes(r) || isPartial(r) || r.FloatS > 0):
		return "PREEMPT needs a NodeCnt of whole nodes, and excludes STATIC_ALLOC, MAINT and TIME_FLOAT"
	case r.AnyNodes && r.Maintenance:
		return "ANY_NODES and MAINT exclude each other"
	}
	return ""
}

// setNodes fills in the nodes of a reservation: those chosen, those named, or those of its partition.
func setNodes(v *state.View, r *apiv1.Reservation, chosen []uint32) *apiv1.ErrorDetail {
	subject := "reservation " + r.Name
	var members *state.NodeSet
	if r.Partition != "" {
		if members = v.PartitionNodes(r.Partition); members == nil {
			return records.RefuseUnknownPartition(v, r.Partition)
		}
	}
	whole := r.PartitionNodes || r.NodeList == state.AllNodes || r.NodeList == "" && r.NodeCount == 0 && r.Constraint == ""
	switch {
	case hasOnlyLicenses(r):
		r.Nodes = nil
		return nil
	case len(chosen) > 0:
		r.Nodes = slices.Clone(chosen)
	case whole && members != nil:
		r.Nodes = slices.Collect(members.All())
	case r.NodeList == state.AllNodes:
		r.Nodes = nil
		for n := range v.Nodes() {
			r.Nodes = append(r.Nodes, n.Number)
		}
	case r.NodeList != "":
		names, err := notation.Expand(r.NodeList)
		if err != nil {
			return txn.Refuse("RESERVATION_INVALID", subject, "%s", err.Error())
		}
		r.Nodes = nil
		for _, name := range names {
			n := v.NodeByName(name)
			if n == nil {
				return txn.Refuse("NODE_UNKNOWN", "node "+name, "there is no node %s in this cluster", name)
			}
			r.Nodes = append(r.Nodes, n.Number)
		}
	default:
		return txn.Refuse("RESERVATION_INVALID", subject, "reservation %s has no nodes: name them, or say how many it is to have", r.Name)
	}
	slices.Sort(r.Nodes)
	r.Nodes = slices.Compact(r.Nodes)
	return checkNodes(v, r, members)
}

// hasOnlyLicenses reports whether a reservation asks for no node.
func hasOnlyLicenses(r *apiv1.Reservation) bool {
	return r.AnyNodes && len(r.Licenses) > 0 && r.NodeList == "" && r.NodeCount == 0 && r.Constraint == "" && !r.PartitionNodes && !isPartial(r)
}

// checkNodes checks that the nodes of a reservation are what it asks for, and names them.
func checkNodes(v *state.View, r *apiv1.Reservation, members *state.NodeSet) *apiv1.ErrorDetail {
	subject := "reservation " + r.Name
	suits, refusal := suitable(r)
	if refusal != nil {
		return refusal
	}
	var names []string
	block := ""
	old := v.Entry(state.EntryReservation.Key(r.Name)).GetReservation()
	for i, number := range r.Nodes {
		n := v.Node(number)
		mustSuit := !keepsUnsuitableNode(v, r, old, number)
		switch {
		case n == nil:
			return txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", number), "there is no node with the number %d", number)
		case mustSuit && members != nil && !members.Has(number):
			return txn.Refuse("NODE_NOT_IN_PARTITION", subject, "node %s is not in partition %s", n.Spec.Name, r.Partition)
		case mustSuit && !hasGPUType(n, r.GpuType):
			return txn.Refuse("RESERVATION_INVALID", subject, "not all GPUs of node %s are of type %s", n.Spec.Name, r.GpuType)
		case mustSuit && !suits(n):
			return txn.Refuse("RESERVATION_INVALID", subject, "node %s does not have the features %s", n.Spec.Name, r.Constraint)
		case r.OneBlock && (n.Spec.Block == "" || i > 0 && n.Spec.Block != block):
			return txn.Refuse("RESERVATION_INVALID", subject, "the nodes of reservation %s are not all in one block", r.Name)
		}
		block = n.Spec.Block
		names = append(names, n.Spec.Name)
	}
	switch {
	case len(names) == 0:
		return txn.Refuse("RESERVATION_INVALID", subject, "reservation %s has no nodes: the cluster has none that it asks for", r.Name)
	case r.NodeCount > 0 && int(r.NodeCount) != len(names):
		return txn.Refuse("RESERVATION_INVALID", subject, "reservation %s is to have %d nodes, and %d are named", r.Name, r.NodeCount, len(names))
	case int(r.Spares) >= len(names):
		return txn.Refuse("RESERVATION_INVALID", subject, "reservation %s has %d nodes; %d of them can't be spares", r.Name, len(names), r.Spares)
	}
	notation.Sort(names)
	r.NodeList = notation.Fold(names)
	return nil
}

// MustFloat reports whether the start of a floating reservation has come too close, at a time in seconds since 1970.
func MustFloat(r *apiv1.Reservation, now int64) bool {
	return r.FloatS > 0 && r.StartTime.Seconds <= now+int64(r.FloatS)
}

// Advance removes reservations that are over, and moves those that float or come again to their next time.
func (t *Table) Advance(tx txn.Tx) {
	if tx.State.Level() < level.Reservations {
		return
	}
	now := tx.Now().Seconds
	for _, e := range slices.Collect(tx.State.Entries(state.EntryReservation)) {
		r := e.GetReservation()
		if MustFloat(r, now) {
			begin := now + int64(r.FloatS) + floatStepS
			t.putReservation(tx, during(r, reserve.Span{Begin: begin, End: begin + r.EndTime.Seconds - r.StartTime.Seconds}))
			continue
		}
		if now < r.EndTime.Seconds {
			continue
		}
		if next, again := reserve.At(r, now); again {
			t.putReservation(tx, during(r, next))
		} else {
			t.removeReservation(tx, r.Name)
		}
	}
}
