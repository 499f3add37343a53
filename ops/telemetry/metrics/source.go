package metrics

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/instrumentation"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
)

// JobPrefix begins the name of every metric that has a series for each job.
const JobPrefix = "muster_job_"

// Family names a metric. The name follows Prometheus's conventions and includes the unit.
type Family struct {
	Name, Help string
}

var units = map[string]string{"seconds": "s", "bytes": "By", "watts": "W", "celsius": "Cel"}

// unit returns the UCUM unit that the name ends with.
func (f Family) unit() string {
	name := strings.TrimSuffix(f.Name, "_total")
	return units[name[strings.LastIndexByte(name, '_')+1:]]
}

// Source adds present values to a batch. It may run concurrently with itself, and must take no lock that the daemon's work needs.
type Source func(*Batch)

// sources is the SDK's metric.Producer. Unlike observable instruments, a producer can report a histogram that is counted elsewhere.
type sources struct {
	started time.Time

	mu   sync.Mutex
	list []Source
}

func (s *sources) add(source Source) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(s.list, source)
}

// Produce runs all sources.
func (s *sources) Produce(context.Context) ([]metricdata.ScopeMetrics, error) {
	s.mu.Lock()
	list := slices.Clone(s.list)
	s.mu.Unlock()
	batch := &Batch{Now: time.Now(), started: s.started, families: map[string]*points{}}
	for _, source := range list {
		source(batch)
	}
	return []metricdata.ScopeMetrics{{Scope: instrumentation.Scope{Name: scopeName}, Metrics: batch.metrics()}}, nil
}

// Batch takes the values of one scrape or export. Each family is used with one method only.
type Batch struct {
	// Now is the time of the values.
	Now time.Time

	started  time.Time
	families map[string]*points
}

// points are the values of one family. Only one of the lists is used.
type points struct {
	family     Family
	gauges     []metricdata.DataPoint[float64]
	counters   []metricdata.DataPoint[float64]
	histograms []metricdata.HistogramDataPoint[float64]
}

func (b *Batch) pointsOf(f Family) *points {
	p := b.families[f.Name]
	if p == nil {
		p = &points{family: f}
		b.families[f.Name] = p
	}
	return p
}

// Gauge adds a value that can rise and fall.
func (b *Batch) Gauge(f Family, value float64, labels ...attribute.KeyValue) {
	p := b.pointsOf(f)
	p.gauges = append(p.gauges, metricdata.DataPoint[float64]{Attributes: attribute.NewSet(labels...), Time: b.Now, Value: value})
}

// Flag adds a gauge of 0 or 1.
func (b *Batch) Flag(f Family, isSet bool, labels ...attribute.KeyValue) {
	value := 0.0
	if isSet {
		value = 1
	}
	b.Gauge(f, value, labels...)
}

// Counter adds a total that this process has counted.
func (b *Batch) Counter(f Family, total float64, labels ...attribute.KeyValue) {
	b.addCounter(f, b.started, total, labels)
}

// ReplicatedCounter adds a total that is older than this process. Its start time is left unknown, so that a receiver does not take
// the whole total for an increase since the process started.
func (b *Batch) ReplicatedCounter(f Family, total float64, labels ...attribute.KeyValue) {
	b.addCounter(f, time.Time{}, total, labels)
}

func (b *Batch) addCounter(f Family, since time.Time, total float64, labels []attribute.KeyValue) {
	p := b.pointsOf(f)
	p.counters = append(p.counters, metricdata.DataPoint[float64]{
		Attributes: attribute.NewSet(labels...), StartTime: since, Time: b.Now, Value: total,
	})
}

// ReplicatedHistogram is ReplicatedCounter for a histogram. counts has one element for each bound, and one for larger values.
func (b *Batch) ReplicatedHistogram(f Family, bounds []float64, counts []uint64, sum float64, labels ...attribute.KeyValue) {
	point := metricdata.HistogramDataPoint[float64]{
		Attributes: attribute.NewSet(labels...), Time: b.Now, Bounds: bounds, BucketCounts: counts, Sum: sum,
	}
	for _, count := range counts {
		point.Count += count
	}
	p := b.pointsOf(f)
	p.histograms = append(p.histograms, point)
}

func (b *Batch) metrics() []metricdata.Metrics {
	all := make([]metricdata.Metrics, 0, len(b.families))
	for _, p := range b.families {
		all = append(all, metricdata.Metrics{Name: p.family.Name, Description: p.family.Help, Unit: p.family.unit(), Data: p.aggregation()})
	}
	return all
}

func (p *points) aggregation() metricdata.Aggregation {
	switch {
	case len(p.counters) > 0:
		return metricdata.Sum[float64]{DataPoints: p.counters, Temporality: metricdata.CumulativeTemporality, IsMonotonic: true}
	case len(p.histograms) > 0:
		return metricdata.Histogram[float64]{DataPoints: p.histograms, Temporality: metricdata.CumulativeTemporality}
	}
	return metricdata.Gauge[float64]{DataPoints: p.gauges}
}
