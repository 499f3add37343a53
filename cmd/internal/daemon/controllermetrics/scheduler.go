package controllermetrics

import (
	"context"
	"maps"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var (
	schedulerPassDuration = metrics.Family{Name: "muster_scheduler_pass_duration_seconds", Help: "Time that a scheduling pass computed."}
	schedulerPlaced       = metrics.Family{Name: "muster_scheduler_placements_total", Help: "Attempts that this controller placed as leader."}
	schedulerConsidered   = metrics.Family{Name: "muster_scheduler_considered_jobs", Help: "Jobs that the last scheduling pass considered."}
	schedulerAlarm        = metrics.Family{Name: "muster_scheduler_alarm", Help: "1 while an alarm of the leader is raised."}
	leasesGranted         = metrics.Family{Name: "muster_leases_granted_total", Help: "Leases that this controller granted as leader."}
	leasesOverdue         = metrics.Family{Name: "muster_leases_overdue", Help: "Nodes that missed a renewal or do not confirm their lease."}
	leasesExpired         = metrics.Family{Name: "muster_leases_expired", Help: "Nodes that are up and were silent for a whole lease."}
	leasesLeastLeft       = metrics.Family{Name: "muster_leases_least_remaining_seconds", Help: "Least time that was left of any lease at its renewal, in the last minute or two."}
	leasesLength          = metrics.Family{Name: "muster_leases_length_seconds", Help: "Length of a lease."}
)

// leaseWindow is the least time for which a low is reported: the longest usual interval between scrapes.
const leaseWindow = time.Minute

// leaseLows has the least time that was left of a lease, in the present window and in the one before.
type leaseLows struct {
	since                     time.Time
	present, previous, length time.Duration
}

// leaderTerm has what the control loops of one term have reported.
type leaderTerm struct {
	considered, overdue, expired atomic.Int64
	// leases is nil before the first renewal. It is replaced, never changed.
	leases atomic.Pointer[leaseLows]
	// alarms is replaced, never changed.
	alarms atomic.Pointer[map[string]bool]
	// attention is nil before the first list of what needs a person.
	attention atomic.Pointer[apiv1.Attention]
}

// LeadFunc is the argument of replica.Lead.
type LeadFunc = func(ctx context.Context, term uint64) error

// WhileLeading returns lead, during which the cluster's metrics are reported.
func (m *Metrics) WhileLeading(lead LeadFunc) LeadFunc {
	return func(ctx context.Context, number uint64) error {
		term := &leaderTerm{}
		term.alarms.Store(&map[string]bool{})
		m.term.Store(term)
		defer m.term.Store(nil)
		return lead(ctx, number)
	}
}

// PassEnded is part of control.Observer.
func (m *Metrics) PassEnded(took time.Duration, considered, placed int) {
	m.passDuration.Record(context.Background(), took.Seconds())
	m.placedJobs.Add(context.Background(), int64(placed))
	if term := m.term.Load(); term != nil {
		term.considered.Store(int64(considered))
	}
}

// LeasesGranted is part of control.Observer.
func (m *Metrics) LeasesGranted(count int) { m.grantedLeases.Add(context.Background(), int64(count)) }

// LeasesSurveyed is part of control.Observer.
func (m *Metrics) LeasesSurveyed(overdue, expired int) {
	if term := m.term.Load(); term != nil {
		term.overdue.Store(int64(overdue))
		term.expired.Store(int64(expired))
	}
}

// LeastLeaseLeft is control.LeaseObserver.
func (m *Metrics) LeastLeaseLeft(left, length time.Duration) {
	term := m.term.Load()
	if term == nil {
		return
	}
	next := leaseLows{since: time.Now(), present: left, previous: left, length: length}
	switch old := term.leases.Load(); {
	case old == nil:
	case time.Since(old.since) >= leaseWindow:
		next.previous = old.present
	default:
		next.since, next.present, next.previous = old.since, min(old.present, left), old.previous
	}
	term.leases.Store(&next)
}

// AlarmChecked is part of control.Observer.
func (m *Metrics) AlarmChecked(key string, raised bool) {
	term := m.term.Load()
	if term == nil {
		return
	}
	for {
		old := term.alarms.Load()
		if wasRaised, known := (*old)[key]; known && wasRaised == raised {
			return
		}
		next := maps.Clone(*old)
		next[key] = raised
		if term.alarms.CompareAndSwap(old, &next) {
			return
		}
	}
}

func (t *leaderTerm) collect(batch *metrics.Batch) {
	batch.Gauge(schedulerConsidered, float64(t.considered.Load()))
	batch.Gauge(leasesOverdue, float64(t.overdue.Load()))
	batch.Gauge(leasesExpired, float64(t.expired.Load()))
	if lows := t.leases.Load(); lows != nil {
		batch.Gauge(leasesLeastLeft, min(lows.present, lows.previous).Seconds())
		batch.Gauge(leasesLength, lows.length.Seconds())
	}
	for key, raised := range *t.alarms.Load() {
		batch.Flag(schedulerAlarm, raised, attribute.String("alarm", key))
	}
}
