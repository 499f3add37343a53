package links

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/node/internal/conditions"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// window is the time over which flaps and errors are counted.
	window = time.Hour
	// flapsToFail allows for the reboot of a switch, and for reseating a cable.
	flapsToFail = 3
	// A flap explains a failure that follows within blameWithin, because a transport retries for minutes. It then fails the node for blameFor.
	blameWithin, blameFor = 5 * time.Minute, 10 * time.Minute
	downedCounter         = "link_downed"
)

// errorLimits are the rises within the window that degrade a link. That of symbol errors is a bit error rate of 1e-12 at 40 Gb/s.
var errorLimits = map[string]uint64{
	"symbol_error": 120, "port_rcv_errors": 120, "link_error_recovery": 5, "local_link_integrity_errors": 1, "excessive_buffer_overrun_errors": 1,
}

// link is what is known of a port that has been active.
type link struct {
	// model is equal for ports that should have the same rate.
	model, linkLayer string
	rate             float64
	// trouble is why it is not active; empty if it is. downReadings counts the readings in a row that said so.
	trouble      string
	downReadings int
	flaps        []time.Time
	blamedUntil  time.Time
	counters     map[string]*counter
}

type counter struct {
	value        uint64
	isUnreadable bool
	rises        []rise
}

type rise struct {
	at time.Time
	by uint64
}

// read returns by how much a counter has risen. A counter that was reset starts anew.
func (l *link) read(p port, name string, now time.Time) (by uint64) {
	c, isKnown := l.counters[name]
	if !isKnown {
		c = &counter{}
		l.counters[name] = c
	}
	if c.isUnreadable {
		return 0
	}
	value, err := p.counter(name)
	if err != nil {
		c.isUnreadable = !isKnown
		return 0
	}
	c.rises = slices.DeleteFunc(c.rises, func(r rise) bool { return now.Sub(r.at) >= window || value < c.value })
	if isKnown && value > c.value {
		by = value - c.value
		c.rises = append(c.rises, rise{now, by})
	}
	c.value = value
	return by
}

// update takes a reading of a port. A flap is counted when the link is back, whether or not a reading saw it down.
func (l *link) update(p port, now time.Time, readsCounters bool) {
	wasSeenDown := l.trouble != "" && l.rate > 0
	if l.trouble = p.state(l.linkLayer); l.trouble != "" {
		l.downReadings++
		return
	}
	l.downReadings, l.rate = 0, p.rate()
	flaps := uint64(0)
	if readsCounters || wasSeenDown {
		flaps = l.read(p, downedCounter, now)
		for name := range errorLimits {
			l.read(p, name, now)
		}
	}
	if wasSeenDown {
		flaps = max(flaps, 1)
	}
	l.flaps = slices.DeleteFunc(l.flaps, func(at time.Time) bool { return now.Sub(at) >= window })
	for range min(flaps, flapsToFail) {
		l.flaps = append(l.flaps, now)
	}
}

func (l *link) describeErrors() (found []string) {
	for _, name := range slices.Sorted(maps.Keys(errorLimits)) {
		var sum uint64
		if c := l.counters[name]; c != nil {
			for _, r := range c.rises {
				sum += r.by
			}
		}
		if sum >= errorLimits[name] {
			found = append(found, name)
		}
	}
	return found
}

// usualRate is the highest rate that at least half of the active links of a model have.
func usualRate(links map[string]*link, model string) float64 {
	var rates []float64
	for _, l := range links {
		if l.model == model && l.trouble == "" {
			rates = append(rates, l.rate)
		}
	}
	slices.Sort(rates)
	return rates[len(rates)/2]
}

// judge returns one condition for each kind of fault. One reading that shows a link down is not enough.
func judge(links map[string]*link, now time.Time) (found []*apiv1.Condition) {
	add := func(code string, severity apiv1.ConditionSeverity, reason, clears string) {
		if i := slices.IndexFunc(found, func(c *apiv1.Condition) bool { return c.Code == code }); i >= 0 {
			found[i].Reason = health.Line(found[i].Reason + "; " + reason)
			return
		}
		found = append(found, &apiv1.Condition{Owner: Owner, Code: code, Severity: severity, Reason: reason, Clears: clears, Since: timestamppb.New(now)})
	}
	const checkCable = "check the cable, the transceivers and the switch port"
	for _, name := range slices.Sorted(maps.Keys(links)) {
		l := links[name]
		switch {
		case l.downReadings > 1:
			add(codeDown, conditions.Failed, fmt.Sprintf("port %s is %s", name, l.trouble), checkCable+"; if it is no longer used, run `muster nodes accept`")
		case len(l.flaps) >= flapsToFail:
			add("LINK_FLAPPING", conditions.Failed, fmt.Sprintf("port %s keeps going down", name), checkCable+"; clears after an hour without flaps")
		case now.Before(l.blamedUntil):
			add("LINK_FLAPPING", conditions.Failed, fmt.Sprintf("port %s went down shortly before a job failed", name), "clears after 10 minutes")
		case len(l.flaps) > 0:
			add("LINK_FLAPPED", conditions.Degraded, fmt.Sprintf("port %s went down and came back", name), "clears after an hour without flaps")
		}
		if l.trouble != "" {
			continue
		}
		if usual := usualRate(links, l.model); l.rate > 0 && l.rate < usual {
			add("LINK_SLOW", conditions.Degraded, fmt.Sprintf("port %s runs at %g Gb/s, and its peers at %g", name, l.rate, usual), checkCable)
		}
		if rising := l.describeErrors(); len(rising) > 0 {
			add("LINK_ERRORS", conditions.Degraded, fmt.Sprintf("port %s has rising %s", name, strings.Join(rising, ", ")), checkCable)
		}
	}
	return found
}
