package checkpoint

import (
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SpanKind groups the parts of a TimeSplit in which a job has devices. History stores keep these numbers.
type SpanKind uint8

const (
	// SpanOverhead is preparing and loading.
	SpanOverhead SpanKind = iota
	// SpanUseful is training that was kept.
	SpanUseful
	// SpanLost is what failures cost: recomputing, detecting, deciding and replacing.
	SpanLost
)

// Span is a stretch of time in which a job had devices.
type Span struct {
	// Start and End are milliseconds since 1970; End is exclusive.
	Start, End int64
	Kind       SpanKind
	// Devices counts GPUs if OnGPUs is set, and CPUs otherwise.
	Devices uint64
	OnGPUs  bool
}

// Spans says when the device time of Goodput was spent, in ascending order and without overlap. Only the sum of an attempt's
// suspensions is known, so they are taken off the end of its training.
func Spans(job *apiv1.Job, attempts []*apiv1.Attempt, ledger []*apiv1.Checkpoint, now time.Time) []Span {
	a := newAccount(job, now)
	a.keepsSpans = true
	begun := startsOf(attempts)
	a.splitTime(job, attempts, ledger, begun, rhythmOf(ledger, attempts))
	return slices.DeleteFunc(a.spans, func(s Span) bool { return s.Start == s.End })
}

// noteSpan records the time from a.at on that is about to be handed to a part.
func (a *account) noteSpan(until int64, p part, devices uint64) {
	if a.keepsSpans && devices > 0 {
		a.spans = append(a.spans, Span{Start: a.at, End: until, Kind: a.kindOf(p), Devices: devices, OnGPUs: a.onGPUs})
	}
}

// shortenSpan takes milliseconds off the end of the last span of a part's kind.
func (a *account) shortenSpan(ms int64, p part) {
	for i, span := range slices.Backward(a.spans) {
		if span.Kind == a.kindOf(p) {
			a.spans[i].End -= ms
			return
		}
	}
}

func (a *account) kindOf(p part) SpanKind {
	switch p(&a.split) {
	case &a.split.UsefulMs:
		return SpanUseful
	case &a.split.RecomputedMs, &a.split.DetectingMs, &a.split.DecidingMs, &a.split.ReplacingMs:
		return SpanLost
	}
	return SpanOverhead
}

func hasGPUs(t *apiv1.Attempt) bool {
	_, gpus := countDevices(t)
	return gpus > 0
}
