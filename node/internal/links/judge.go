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

// fullValues are where the counters stop, because of their width in InfiniBand's PortCounters.
var fullValues = map[string]uint64{
	downedCounter: 255, "symbol_error": 65535, "port_rcv_errors": 65535, "link_error_recovery": 255,
	"local_link_integrity_errors": 15, "excessive_buffer_overrun_errors": 15,
}

// link is what is known of a port.
type link struct {
	identity
	wasActive, managesSwitch bool
	keepAlive                keepAlive
	rate                     float64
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
	l.Name, l.trouble = p.name, p.state()
	if l.keepAlive.hasStopped(p, now) {
		l.trouble = "silent (no keep-alive events)"
	}
	if l.trouble != "" {
		l.downReadings++
		return
	}
	l.downReadings, l.rate = 0, p.rate()
	l.BestRate = max(l.BestRate, l.rate)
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

func (l *link) listFullCounters() (found []string) {
	for name, c := range l.counters {
		if c.value == fullValues[name] {
			found = append(found, name)
		}
	}
	slices.Sort(found)
	return found
}

// isDown needs more than one reading that shows the link down.
func (l *link) isDown() bool { return l.downReadings > 1 }

// usualRate is the highest rate that at least half of the active links of a model have.
func usualRate(links []*link, model model) float64 {
	var rates []float64
	for _, l := range links {
		if l.Model == model && l.trouble == "" {
			rates = append(rates, l.rate)
		}
	}
	slices.Sort(rates)
	return rates[len(rates)/2]
}

const checkCable = "check the cable, the transceivers and the switch port"

// verdict collects one condition for each kind of fault.
type verdict struct {
	fabric       Fabric
	used, unused []*link
	now          time.Time
	found        []*apiv1.Condition
}

func (v *verdict) add(code string, severity apiv1.ConditionSeverity, reason, clears string) {
	if i := slices.IndexFunc(v.found, func(c *apiv1.Condition) bool { return c.Code == code }); i >= 0 {
		v.found[i].Reason = health.Line(v.found[i].Reason + "; " + reason)
		return
	}
	v.found = append(v.found, &apiv1.Condition{
		Owner: Owner, Code: code, Severity: severity, Reason: health.Line(reason), Clears: clears, Since: timestamppb.New(v.now),
	})
}

func judge(fabric Fabric, used, unused []*link, now time.Time) []*apiv1.Condition {
	v := verdict{fabric: fabric, used: used, unused: unused, now: now}
	v.judgeCount()
	for _, l := range used {
		v.judgeState(l)
		if l.trouble == "" {
			v.judgeQuality(l)
		}
	}
	return v.found
}

// judgeCount finds ports that were dead from the start. Only the operator can tell them from unused ones.
func (v *verdict) judgeCount() {
	active := count(v.used, func(l *link) bool { return !l.isDown() && l.rate >= float64(v.fabric.MinRate) })
	switch {
	case active < v.fabric.MinPorts:
		reason := fmt.Sprintf("%d of %d expected ports are active", active, v.fabric.MinPorts)
		if v.fabric.MinRate > 0 {
			reason += fmt.Sprintf(" at %d Gb/s", v.fabric.MinRate)
		}
		v.add(codeDown, conditions.Failed, reason, checkCable+", or correct the agent's fabric-min-ports and fabric-ports")
	case v.fabric.MinPorts > 0:
		return
	}
	if len(v.used) == 0 && v.fabric.namesPorts() {
		v.add(codeUnused, conditions.Info, "no active port matches "+strings.Join(v.fabric.Ports, ","),
			"compare the agent's fabric-ports with "+SysfsRoot)
	}
	for _, l := range v.unused {
		isAlike := func(other *link) bool { return other.Model == l.Model }
		isException := count(v.unused, isAlike) < count(v.used, isAlike)
		if isException && l.trouble != "down (disabled)" {
			v.add(codeUnused, conditions.Info, fmt.Sprintf("port %s is %s, unlike most of its model", l.Name, l.trouble),
				checkCable+"; the agent's fabric-min-ports says how many ports must be active")
		}
	}
}

func (v *verdict) judgeState(l *link) {
	port := "port " + l.Name
	switch {
	case l.isDown():
		v.add(codeDown, conditions.Failed, port+" is "+l.trouble, checkCable+"; if it is no longer used, run `muster nodes accept`")
	case len(l.flaps) >= flapsToFail:
		v.add("LINK_FLAPPING", conditions.Failed, port+" keeps going down", checkCable+"; clears after an hour without flaps")
	case v.now.Before(l.blamedUntil):
		v.add("LINK_FLAPPING", conditions.Failed, port+" went down shortly before a job failed", "clears after 10 minutes")
	case len(l.flaps) > 0:
		v.add("LINK_FLAPPED", conditions.Degraded, port+" went down and came back", "clears after an hour without flaps")
	}
}

func (v *verdict) judgeQuality(l *link) {
	port, usual := "port "+l.Name, usualRate(v.used, l.Model)
	// If the operator has said how many ports are fast, further ports may be slower by design.
	if isSlow := l.rate > 0 && l.rate < usual; isSlow && v.fabric.MinRate == 0 {
		v.add("LINK_SLOW", conditions.Degraded, fmt.Sprintf("%s runs at %g Gb/s, and its peers at %g", port, l.rate, usual),
			checkCable+"; if it is slower by design, exclude it in the agent's fabric-ports")
	}
	if rising := l.describeErrors(); len(rising) > 0 {
		v.add("LINK_ERRORS", conditions.Degraded, port+" has rising "+strings.Join(rising, ", "), checkCable)
	}
	if full := l.listFullCounters(); len(full) > 0 {
		v.add("LINK_COUNTER_FULL", conditions.Degraded, port+" can count no further "+strings.Join(full, ", "),
			checkCable+"; then reset the counters with `perfquery -R -C DEVICE -P PORT`")
	}
}
