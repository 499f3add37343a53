package watch

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/watch/worksigns"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// After relaxAfter samples in a row that do not stand still, a job is sampled only every relaxedInterval.
	relaxAfter      = 30
	relaxedInterval = time.Minute
	// maxSampleSpan is the most that one sample adds to a standstill. Beyond it, the machine itself may have stood still.
	maxSampleSpan = 3 * worksigns.Interval
	// A job hangs only if all its nodes stand still. From wideNodes on, some node would always have had a stray sample. So
	// there one sample between two that stand still does not count, unless the node has had another within strayDistance.
	wideNodes     = 64
	strayDistance = 5 * time.Minute
)

// meter is a worksigns.Meter.
type meter interface {
	NoteProgress(ctx context.Context, at time.Time)
	Sample(ctx context.Context) worksigns.Finding
}

// gauge measures for how long a silent attempt has stood still on this node. It is safe for concurrent use.
type gauge struct {
	// signNs is the last sign of progress on any node, in Unix nanoseconds.
	signNs      atomic.Int64
	isMeasuring atomic.Bool
	changed     wake.Signal
	questions   chan chan *apiv1.WorkSigns
	stopped     chan struct{}
	// hasBarAdvanced is cleared by each sample.
	hasBarAdvanced atomic.Bool
	// deviceWaiters are those of the last sample; nil before the first of a silence.
	deviceWaiters atomic.Pointer[[]int]

	// run owns the rest.
	meter meter
	// finding was made at sampled, which is zero until the first sample of a silence.
	finding worksigns.Finding
	sampled time.Time
	still   time.Duration
	// busySamples counts the samples since the last one that stood still.
	busySamples    int
	forgivesStrays bool
	// beforeStray is the standstill that goes on if the last sample turns out to be a stray one. lastBusy is when the last
	// sample that did not stand still was taken, apart from the first of a silence.
	beforeStray time.Duration
	lastBusy    time.Time
}

func newGauge(m meter) *gauge {
	return &gauge{meter: m, changed: wake.NewSignal(), questions: make(chan chan *apiv1.WorkSigns), stopped: make(chan struct{})}
}

// noteSign takes in a sign of progress. It does not block.
func (g *gauge) noteSign(at time.Time) {
	if at.UnixNano()-g.signNs.Load() >= int64(time.Second) {
		g.signNs.Store(at.UnixNano())
		g.changed.Notify()
	}
}

// setMeasuring starts or stops the samples. It does not block.
func (g *gauge) setMeasuring(on bool) {
	if g.isMeasuring.Swap(on) != on {
		g.changed.Notify()
	}
}

// read returns what the attempt does now.
func (g *gauge) read() *apiv1.WorkSigns {
	answer := make(chan *apiv1.WorkSigns, 1)
	select {
	case g.questions <- answer:
		return <-answer
	case <-g.stopped:
		return &apiv1.WorkSigns{}
	}
}

// standsStill is false for a nil gauge.
func (g *gauge) standsStill() bool {
	return g != nil && g.read().Verdict == apiv1.WorkSigns_VERDICT_STILL
}

// waitsForDevice reports whether a process spun in a driver during the last sample. It is false for a nil gauge.
func (g *gauge) waitsForDevice(pid int) bool {
	if g == nil {
		return false
	}
	waiters := g.deviceWaiters.Load()
	return waiters != nil && slices.Contains(*waiters, pid)
}

func (g *gauge) run(ctx context.Context) {
	defer close(g.stopped)
	var notedNs int64
	for ctx.Err() == nil {
		if signNs := g.signNs.Load(); signNs != notedNs {
			notedNs, g.still, g.beforeStray = signNs, 0, 0
			g.deviceWaiters.Store(nil)
			g.meter.NoteProgress(ctx, time.Unix(0, signNs))
		}
		var due <-chan time.Time
		if g.isMeasuring.Load() {
			due = time.After(time.Until(g.sampled.Add(g.interval())))
		} else {
			g.sampled, g.busySamples = time.Time{}, 0
		}
		select {
		case <-ctx.Done():
		case <-g.changed:
		case <-due:
			g.sample(ctx)
		case answer := <-g.questions:
			if time.Since(g.sampled) >= worksigns.Interval { // A shorter span would make any noise look like work.
				g.sample(ctx)
			}
			answer <- g.describe()
		}
	}
}

func (g *gauge) interval() time.Duration {
	if g.busySamples >= relaxAfter {
		return relaxedInterval
	}
	return worksigns.Interval
}

func (g *gauge) sample(ctx context.Context) {
	before := g.sampled
	g.sampled = time.Now()
	g.finding = g.meter.Sample(ctx)
	g.deviceWaiters.Store(new(g.finding.DeviceWaiters))
	// An evaluation that waits for a GPU or a service may show nothing else.
	hasBarAdvanced := g.hasBarAdvanced.Swap(false)
	if hasBarAdvanced {
		g.finding.Verdict, g.finding.Message = worksigns.Working, "a progress bar or an evaluation advances"
	}
	if before.IsZero() { // There is nothing to compare with yet.
		g.finding.Verdict, g.finding.Message = worksigns.Unknown, ""
	}
	if g.finding.Verdict == worksigns.Still && !g.finding.WaitsForJob {
		g.still, g.beforeStray, g.busySamples = g.beforeStray+g.still+min(g.sampled.Sub(before), maxSampleSpan), 0, 0
		return
	}
	g.beforeStray = 0
	if !before.IsZero() {
		isCertain := hasBarAdvanced || g.finding.WaitsForJob
		if g.forgivesStrays && !isCertain && g.sampled.Sub(g.lastBusy) >= strayDistance {
			g.beforeStray = g.still
		}
		g.lastBusy = g.sampled
	}
	g.still, g.busySamples = 0, g.busySamples+1
}

func (g *gauge) describe() *apiv1.WorkSigns {
	work := &apiv1.WorkSigns{
		Message:           g.finding.Message,
		HasLiveTrainers:   g.finding.SawTrainers && !g.finding.TrainersExited,
		HasExitedTrainers: g.finding.TrainersExited,
	}
	if g.finding.WaitsForJob {
		work.ExcuseMessage = "it waits for another job"
	}
	switch g.finding.Verdict {
	case worksigns.Working:
		work.Verdict = apiv1.WorkSigns_VERDICT_WORKING
	case worksigns.Still:
		work.Verdict, work.StillS = apiv1.WorkSigns_VERDICT_STILL, uint32(g.still/time.Second)
	case worksigns.Unknown:
	}
	return work
}
