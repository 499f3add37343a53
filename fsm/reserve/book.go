package reserve

import (
	"iter"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Book has all reservations, by name and by node.
type Book struct {
	named map[string]*apiv1.Reservation
	on    map[uint32][]*apiv1.Reservation
	// magnetic ones, by name; lends: there are some that lend.
	magnetic []*apiv1.Reservation
	lends    bool
}

// Open makes a book of reservations, which come in the order of their names.
func Open(all iter.Seq[*apiv1.Reservation]) *Book {
	b := &Book{named: map[string]*apiv1.Reservation{}, on: map[uint32][]*apiv1.Reservation{}}
	for r := range all {
		b.named[r.Name] = r
		b.lends = b.lends || r.Lend || r.MaxStartDelayS > 0
		if r.Magnetic {
			b.magnetic = append(b.magnetic, r)
		}
		for _, n := range r.Nodes {
			b.on[n] = append(b.on[n], r)
		}
	}
	return b
}

// Len is the number of reservations.
func (b *Book) Len() int { return len(b.named) }

// Magnetic returns the reservations that jobs use without naming them, by name.
func (b *Book) Magnetic() []*apiv1.Reservation { return b.magnetic }

// Lends reports whether there are reservations that lend what is free in them.
func (b *Book) Lends() bool { return b.lends }

// Named returns a reservation, or nil.
func (b *Book) Named(name string) *apiv1.Reservation { return b.named[name] }

// On returns the reservations that have a node, by name. It must not be changed.
func (b *Book) On(node uint32) []*apiv1.Reservation { return b.on[node] }

// Has reports whether a node is one of a reservation.
func (b *Book) Has(r *apiv1.Reservation, node uint32) bool {
	return slices.ContainsFunc(b.on[node], func(other *apiv1.Reservation) bool { return other.Name == r.GetName() })
}

// Keeper returns the reservation that keeps a node from a job which runs for a span of time, or nil. in is the one that the job runs in, nil if it
// runs in none. It passes over reservations that lend to all or to some jobs, and those that have only a part of the node.
func (b *Book) Keeper(node uint32, in *apiv1.Reservation, run Span) *apiv1.Reservation {
	return b.KeeperBesides(node, in, run, func(*apiv1.Reservation) bool { return false })
}

// KeeperBesides is Keeper for a job that may run into some reservations.
func (b *Book) KeeperBesides(node uint32, in *apiv1.Reservation, run Span, mayRunInto func(*apiv1.Reservation) bool) *apiv1.Reservation {
	shares := in != nil && b.Has(in, node)
	for _, r := range b.on[node] {
		switch {
		case in != nil && r.Name == in.Name, mayRunInto(r):
		case r.MaxStartDelayS > 0, len(r.Shares) > 0:
		case !r.Maintenance && (r.Lend || shares): // Two that have a node in common agreed to that.
		case Meets(r, run):
			return r
		}
	}
	return nil
}

// Lender returns the reservation of which a job has a node on loan, or nil: it makes way for who may use that.
func (b *Book) Lender(node uint32, in *apiv1.Reservation) *apiv1.Reservation {
	for _, r := range b.on[node] {
		if r.Lend && r.Name != in.GetName() {
			return r
		}
	}
	return nil
}

// Lends reports whether a reservation lends its idle nodes to a job with a signal, which may be nil.
func Lends(r *apiv1.Reservation, signal *apiv1.WarnSignal) bool {
	return r.Lend || r.MaxStartDelayS > 0 && signal.GetOverlapsReservations() && signal.LeadS <= r.MaxStartDelayS
}

// Job is what decides whether a job may use a reservation.
type Job struct {
	// User is the login name of its owner.
	User string
	// Accounts are its account and those above.
	Accounts []string
	Qos      string
	// Groups are those of its owner.
	Groups []string
}

// Allows reports whether a job may use a reservation: it matches each list that is not empty.
func Allows(r *apiv1.Reservation, j Job) bool {
	if len(r.Users)+len(r.Groups)+len(r.Accounts)+len(r.Qos) == 0 {
		return false
	}
	return admits(r.Users, j.User) && admits(r.Groups, j.Groups...) && admits(r.Accounts, j.Accounts...) && admits(r.Qos, j.Qos)
}

// admits reports whether a list is empty, has one of some names, or consists of "-name" entries and denies none of them.
func admits(list []string, names ...string) bool {
	if len(list) == 0 {
		return true
	}
	isNamed := slices.ContainsFunc(list, func(entry string) bool { return slices.Contains(names, strings.TrimPrefix(entry, "-")) })
	return isNamed != strings.HasPrefix(list[0], "-")
}

// Fits reports whether a job that runs for a span of time may do so in a reservation: within the present time of it, unless that is flexible.
func Fits(r *apiv1.Reservation, run Span) bool {
	s, more := At(r, run.Begin)
	return more && (r.Flex || s.Begin <= run.Begin && run.End <= s.End)
}
