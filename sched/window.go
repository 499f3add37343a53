package sched

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"time"
)

// window is a reservation with its nodes as slots.
type window struct {
	Window
	slots bitset
	// gap is the longest time between two of its times, in milliseconds; Never if there is a last one.
	gap Time
}

// SetWindows replaces all reservations of operators.
func (v *View) SetWindows(all []Window) {
	if slices.EqualFunc(v.windows, all, sameWindow) {
		return
	}
	v.windows = slices.Clone(all)
	v.stale, v.dirty, v.better = true, true, true
}

func sameWindow(a, b Window) bool {
	return a.Name == b.Name && a.Maintenance == b.Maintenance && a.Flex == b.Flex && a.Lend == b.Lend && a.Spares == b.Spares && a.Recurs == b.Recurs &&
		slices.Equal(a.Spans, b.Spans) && slices.Equal(a.Nodes, b.Nodes)
}

// addWindows puts the reservations into the index.
func (x *index) addWindows(v *View) {
	if len(v.windows) == 0 {
		return
	}
	x.reserved = make([][]*window, len(x.nodes))
	for i := range v.windows {
		w := &window{Window: v.windows[i], slots: newBitset(len(x.nodes)), gap: gapOf(&v.windows[i])}
		for _, id := range w.Nodes {
			if n := v.nodes[id]; n != nil {
				w.slots.set(n.slot)
				x.reserved[n.slot] = append(x.reserved[n.slot], w)
			}
		}
		x.windows = append(x.windows, w)
	}
}

func gapOf(w *Window) Time {
	if !w.Recurs || len(w.Spans) < 2 {
		return Never
	}
	gap := Time(0)
	for i, s := range w.Spans[1:] {
		gap = max(gap, s.Start-w.Spans[i].End)
	}
	return gap
}

// outlasts says why a job that runs in no reservation never starts in any of its partitions: it is longer than the time between those that come again on
// nodes which it needs. The code is None if that is not so.
func (p *pass) outlasts(c *class, shapes []classShape) Reason {
	var first *window
	var barred bitset
	end := p.endAt(p.now)
	for _, w := range p.x.windows {
		if len(c.windows) == 0 && end-p.now > w.gap && end > w.Spans[0].Start && w.keeps(0, nil) {
			first, barred = cmp.Or(first, w), bitset(Mask(barred).with(Mask(w.slots)))
		}
	}
	if first == nil {
		return Reason{}
	}
	if c.barredAt != p.x.generation || !slices.Equal(c.barred, barred) {
		c.barredAt, c.barred = p.x.generation, barred
		c.outlasts = !slices.ContainsFunc(shapes, func(s classShape) bool {
			if s.never.Code != None {
				return false
			}
			rest := slices.Clone(p.x.up)
			for w, word := range barred {
				rest[w] &^= word
			}
			eligible, ok := p.eligible(s.inAll(), rest)
			return ok && p.picksAt(s.inAll(), eligible, Never) != nil
		})
	}
	if !c.outlasts {
		return Reason{}
	}
	return Reason{NodeNotAvail, fmt.Sprintf("asks for %s; reservation %s comes again after at most %s on nodes that it needs: give it a shorter time limit",
		duration(p.ask.limitS), first.Name, duration(uint32(first.gap/1000)))}
}

// keeps tells whether a reservation keeps a slot from jobs that run in another one, or in none. What one lends is free for all, and two that have a
// node in common agreed to that.
func (w *window) keeps(slot int, in *window) bool {
	return w != in && (w.Maintenance || !w.Lend && (in == nil || !in.slots.has(slot)))
}

// meets tells whether a job that runs for a span of time meets the reservation.
func (w *window) meets(start, end Time) bool {
	if end-start > w.gap && end > w.Spans[0].Start { // also beyond the times that are known
		return true
	}
	return slices.ContainsFunc(w.Spans, func(s Span) bool { return s.Start < end && s.End > start })
}

// admits tells whether a job may begin in it at a time and run until another.
func (w *window) admits(start, end Time) bool {
	if start == Never || len(w.Spans) == 0 {
		return false
	}
	return w.Flex && w.Spans[len(w.Spans)-1].End > start || slices.ContainsFunc(w.Spans, func(s Span) bool { return s.Start <= start && end <= s.End })
}

// inWindow makes the present job run in a reservation; nil is none.
func (p *pass) inWindow(w *window) {
	p.ask.in, p.closed = w, nil
}

// noBerth is shared by all classes that run in no reservation.
var noBerth = []*window{nil}

// berthsOf are the reservations in which a class may run, in the order in which they are tried; nil stands for none.
func (v *View) berthsOf(c *class) []*window {
	if c.berthsAt == v.idx.generation && c.berths != nil {
		return c.berths
	}
	if len(c.windows) == 0 && !c.windowed {
		c.berthsAt, c.berths = v.idx.generation, noBerth
		return c.berths
	}
	c.berthsAt, c.berths = v.idx.generation, make([]*window, 0, 1)
	for _, name := range c.windows {
		if i := slices.IndexFunc(v.idx.windows, func(w *window) bool { return w.Name == name }); i >= 0 {
			c.berths = append(c.berths, v.idx.windows[i])
		}
	}
	if !c.windowed {
		c.berths = append(c.berths, nil)
	}
	return c.berths
}

// berthsFor are those in which a job of a class with a promise, or none, may start. If way is made for it in a reservation that lends it is that one: as
// a borrower it would have to make way for those who just did.
func (p *pass) berthsFor(c *class, own *promise) []*window {
	all := p.v.berthsOf(c)
	if own != nil && own.firm && own.lends {
		if i := slices.IndexFunc(all, func(w *window) bool { return w != nil && w.Name == own.window }); i >= 0 {
			return all[i : i+1]
		}
	}
	return all
}

// berthOn is the reservation in which a job runs that has a node.
func (v *View) berthOn(j *Job, id NodeID) *window {
	n := v.nodes[id]
	if n == nil || v.idx.reserved == nil {
		return nil
	}
	for _, w := range v.idx.reserved[n.slot] {
		if slices.Contains(j.Windows, w.Name) {
			return w
		}
	}
	return nil
}

// shut tells whether reservations keep a slot from the present job if it begins at a time. At the end of all time there are none.
func (p *pass) shut(slot int, at Time) bool {
	in := p.ask.in
	if p.x.windows == nil || at == Never && in == nil {
		return false
	}
	end := p.endAt(at)
	if in != nil && (!in.admits(at, end) || !in.Flex && !in.slots.has(slot)) {
		return true
	}
	return slices.ContainsFunc(p.x.reserved[slot], func(w *window) bool { return w.keeps(slot, in) && w.meets(at, end) })
}

// openings are the times at which reservations may let the present job have a slot.
func (p *pass) openings(slot int, times []Time) []Time {
	if p.x.windows == nil {
		return times
	}
	for _, w := range p.x.reserved[slot] {
		for _, s := range w.Spans {
			times = append(times, s.End)
		}
	}
	if p.ask.in != nil {
		for _, s := range p.ask.in.Spans {
			times = append(times, s.Start)
		}
	}
	return times
}

// closedNow returns the slots that reservations keep from the present job if it starts now; nil if there are none.
func (p *pass) closedNow() bitset {
	if p.x.windows == nil {
		return nil
	}
	in, end := p.ask.in, p.endAt(p.now)
	if in == nil {
		key := 0 // Which reservations it meets: jobs of about the same length meet the same.
		for i, w := range p.x.windows {
			if i < 62 && w.meets(p.now, end) {
				key |= 1 << i
			}
		}
		if len(p.x.windows) <= 62 {
			if b, known := p.closures[key]; known {
				return b
			}
			b := p.close(end)
			p.closures[key] = b
			return b
		}
	}
	if p.closed == nil {
		p.closed = p.close(end)
	}
	return p.closed
}

func (p *pass) close(end Time) bitset {
	in := p.ask.in
	out := newBitset(len(p.x.nodes))
	if in != nil && !in.admits(p.now, end) {
		for w := range out {
			out[w] = ^uint64(0)
		}
		return out
	}
	if in != nil && !in.Flex {
		for w := range out {
			out[w] = ^in.slots[w]
		}
	}
	for _, r := range p.x.windows {
		if r == in || r.Lend && !r.Maintenance || !r.meets(p.now, end) {
			continue
		}
		for w, word := range r.slots {
			if in != nil && !r.Maintenance {
				word &^= in.slots[w]
			}
			out[w] |= word
		}
	}
	if in != nil && in.Spares > 0 {
		p.spareFrom(in, out)
	}
	return out
}

// home returns the slots that the present job should have if they suffice; nil if all are as good. A job that may go beyond its reservation uses that first, and
// one in none borrows only what it must.
func (p *pass) home(end Time) (slots bitset) {
	if in := p.ask.in; in != nil {
		if in.Flex && in.meets(p.now, end) {
			return in.slots
		}
		return nil
	}
	for _, w := range p.x.windows {
		if w.Lend && w.meets(p.now, end) {
			if slots == nil {
				slots = p.x.takes
			}
			slots = bitset(Mask(slots).without(Mask(w.slots)))
		}
	}
	return slots
}

// fitAtHome is fit with those slots preferred.
func (p *pass) fitAtHome(s *classShape, end Time) []pick {
	picks := p.fit(s, end)
	if picks == nil || p.x.windows == nil {
		return picks
	}
	narrow := *s
	if narrow.only = p.home(end); narrow.only == nil {
		return picks
	}
	picks = slices.Clone(picks)
	if better := p.search(&narrow, end); len(better) >= len(picks) {
		return better
	}
	// Too few are free there: all of them, and the rest elsewhere.
	blocked, wide := p.blockedFor(end), *s
	narrow.include, wide.include = nil, slices.Clone(s.include)
	free, _ := p.candidates(&narrow, s.least())
	free.each(func(slot int) bool {
		if s.asks.admits(slot) && !slices.Contains(s.include, slot) && p.capacity(slot, s, blocked) > 0 {
			wide.include = append(wide.include, slot)
		}
		return true
	})
	if n := len(wide.include); n > len(s.include) && n <= len(picks) && s.parts == nil {
		if better := p.search(&wide, end); len(better) == len(picks) {
			return better
		}
	}
	return picks
}

// spareFrom closes the last nodes of a reservation that are idle or lent: they are for its jobs that lose one.
func (p *pass) spareFrom(in *window, out bitset) {
	stays := func(h hold) bool { return p.v.claims[h.job].Window == in.Name }
	left := int(in.Spares)
	for w := len(in.slots) - 1; w >= 0 && left > 0; w-- {
		word := in.slots[w] & p.x.takes[w]
		if !in.Lend {
			word &= p.st.idle[w]
		}
		for word != 0 && left > 0 {
			bit := 63 - bits.LeadingZeros64(word)
			word &^= 1 << bit
			if !slices.ContainsFunc(p.x.nodes[w<<6|bit].holds, stays) { // Its own jobs of this pass have left these nodes alone.
				out[w] |= 1 << bit
				left--
			}
		}
	}
}

// lessSpares returns some slots without those that the present reservation keeps as spares now.
func (p *pass) lessSpares(of bitset) bitset {
	if p.ask.in == nil || p.ask.in.Spares == 0 || p.ask.keeps {
		return of
	}
	rest := newBitset(len(p.x.nodes))
	p.spareFrom(p.ask.in, rest)
	for w := range rest {
		rest[w] = of[w] &^ rest[w]
	}
	return rest
}

// awaits says why a job that runs only in reservations does not start: code None if nodes are all that is missing.
func (p *pass) awaits(c *class, j *job) Reason {
	berths := p.v.berthsOf(c)
	if len(berths) == 0 {
		name := "it named"
		if len(c.windows) > 0 {
			name = c.windows[0]
		}
		return Reason{ReservationDeleted, fmt.Sprintf("there is no reservation %s any more, or it may not use it", name)}
	}
	w := berths[0]
	end := endOf(p.now, j.TimeLimitS)
	if w.admits(p.now, end) {
		return Reason{}
	}
	for _, s := range w.Spans {
		if s.End <= p.now {
			continue
		}
		if s.Start > p.now {
			return Reason{InReservation, fmt.Sprintf("reservation %s begins at %s", w.Name, s.Start.Stamp())}
		}
		return Reason{InReservation, fmt.Sprintf("asks for %s; reservation %s ends at %s", duration(j.TimeLimitS), w.Name, s.End.Stamp())}
	}
	return Reason{ReservationDeleted, fmt.Sprintf("reservation %s is over", w.Name)}
}

// Stamp writes a time for sentences.
func (t Time) Stamp() string { return time.UnixMilli(int64(t)).UTC().Format("2006-01-02 15:04:05 MST") }

// reservedWords says how many nodes of a shape are kept from a job by reservations: ", 2 are reserved (maint, from 2026-01-01 00:00:00 UTC)".
func (p *pass) reservedWords(s *classShape) string {
	if in := p.ask.in; in != nil && in.Spares > 0 {
		return fmt.Sprintf(", %s kept free for jobs of reservation %s that lose one", isAre(int(in.Spares)), in.Name)
	}
	if p.x.windows == nil || p.ask.in != nil {
		return ""
	}
	closed, count := p.closedNow(), 0
	end := p.endAt(p.now)
	var first *window
	s.part.slots.each(func(slot int) bool {
		if closed.has(slot) && p.x.takes.has(slot) && s.capacity(p.roomAt(slot, s.typ, p.now)) > 0 {
			count++
			for _, w := range p.x.reserved[slot] {
				if first == nil && w.keeps(slot, nil) && w.meets(p.now, end) {
					first = w
				}
			}
		}
		return true
	})
	if count == 0 || first == nil {
		return ""
	}
	i := max(slices.IndexFunc(first.Spans, func(s Span) bool { return s.End > p.now }), 0)
	return fmt.Sprintf(", %s reserved (%s, from %s)", isAre(count), first.Name, first.Spans[i].Start.Stamp())
}
