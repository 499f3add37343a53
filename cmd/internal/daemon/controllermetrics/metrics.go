package controllermetrics

import (
	"context"
	"crypto/x509"
	"slices"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/metric"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
)

// Member is what is read of a controller's Raft member. *replica.Replica is one.
type Member interface {
	// View, Applied and DiskFull take no lock.
	View() *fsm.View
	Applied() uint64
	DiskFull() bool

	Leader() replica.Leader
	LeaderChanged() <-chan struct{}
	Servers() []replica.Server
	Quarantined() string
	WriteAge() time.Duration
}

// Metrics is the replica.Observer, control.Observer and rpc.CallObserver of a controller.
type Metrics struct {
	*metrics.Calls
	provider *metrics.Provider

	commitDuration, fsyncDuration, passDuration metric.Float64Histogram
	commands, placedJobs, grantedLeases         metric.Int64Counter

	// term is nil unless the control loops run.
	term atomic.Pointer[leaderTerm]
}

// New creates the instruments.
func New(provider *metrics.Provider) (*Metrics, error) {
	instruments := provider.Instruments()
	m := &Metrics{
		Calls:          metrics.NewCalls(instruments),
		provider:       provider,
		commitDuration: instruments.Latency(raftCommitDuration),
		fsyncDuration:  instruments.Latency(raftFsyncDuration),
		passDuration:   instruments.Latency(schedulerPassDuration),
		commands:       instruments.Counter(raftCommands),
		placedJobs:     instruments.Counter(schedulerPlaced),
		grantedLeases:  instruments.Counter(leasesGranted),
	}
	// A counter that appears with its first event loses that event in rate().
	for _, counter := range []metric.Int64Counter{m.commands, m.placedJobs, m.grantedLeases} {
		counter.Add(context.Background(), 0)
	}
	return m, instruments.Err()
}

// Run reports on the member and the cluster, and samples Raft's state until ctx ends.
func (m *Metrics) Run(ctx context.Context, member Member, identity *pki.Live) {
	sampler := &raftSampler{member: member}
	sampler.takeSample()
	m.provider.AddSource(func(batch *metrics.Batch) {
		sample := sampler.latest.Load()
		collectMember(batch, member, sample)
		collectOwnCertificates(batch, identity)
		// The term is read before the view, which therefore has everything that earlier leaders committed.
		if term := m.term.Load(); term != nil {
			view := member.View()
			term.collect(batch)
			collectFollowers(batch, view, sample)
			collectCluster(batch, view)
			collectAttention(batch, view, term.attention.Load())
			collectHistory(batch, view, sample.archiveWait)
		}
	})
	sampler.run(ctx)
}

var caExpiry = metrics.Family{Name: "muster_ca_expiry_timestamp_seconds", Help: "When the last trusted CA certificate expires."}

// collectOwnCertificates reports the CA that lasts longest: during a rotation the other one is about to be dropped.
func collectOwnCertificates(batch *metrics.Batch, identity *pki.Live) {
	batch.Certificate(identity)
	longest := slices.MaxFunc(identity.Trusted(), func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	batch.Gauge(caExpiry, float64(longest.NotAfter.Unix()))
}
