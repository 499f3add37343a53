package reserve

import (
	"math"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Ever is the end of what has none.
const Ever int64 = math.MaxInt64

const (
	hour, day, week = int64(3600), int64(86_400), int64(7 * 86_400)
	// most bounds the spans that Spans returns: an hourly reservation has as many in six weeks.
	most = 1000
)

// Span is a time from Begin up to End, in seconds since 1970.
type Span struct{ Begin, End int64 }

// Meets reports whether two spans have time in common.
func (s Span) Meets(other Span) bool { return s.Begin < other.End && other.Begin < s.End }

// First is the time that a reservation's record names.
func First(r *apiv1.Reservation) Span {
	return Span{r.GetStartTime().GetSeconds(), r.GetEndTime().GetSeconds()}
}

// Period is after how long a reservation may come again, in seconds; 0 if it does not.
func Period(r *apiv1.Reservation) int64 {
	switch r.GetRecurrence() {
	case apiv1.Recurrence_RECURRENCE_HOURLY:
		return hour
	case apiv1.Recurrence_RECURRENCE_DAILY, apiv1.Recurrence_RECURRENCE_WEEKDAY, apiv1.Recurrence_RECURRENCE_WEEKEND:
		return day
	case apiv1.Recurrence_RECURRENCE_WEEKLY:
		return week
	default:
		return 0
	}
}

// Falls reports whether a reservation may begin at a time, as far as days of the week matter to it.
func Falls(r *apiv1.Reservation, begin int64) bool {
	d := time.Unix(begin+int64(r.GetUtcOffsetS()), 0).UTC().Weekday()
	weekend := d == time.Saturday || d == time.Sunday
	switch r.GetRecurrence() {
	case apiv1.Recurrence_RECURRENCE_WEEKDAY:
		return !weekend
	case apiv1.Recurrence_RECURRENCE_WEEKEND:
		return weekend
	default:
		return true
	}
}

// At returns the first time of a reservation that has not ended at a time: the present or next one. False if it is over for good.
func At(r *apiv1.Reservation, now int64) (Span, bool) {
	s := First(r)
	if now < s.End {
		return s, true
	}
	step := Period(r)
	if step == 0 {
		return Span{}, false
	}
	ahead := ((now-s.End)/step + 1) * step
	s = Span{s.Begin + ahead, s.End + ahead}
	for !Falls(r, s.Begin) {
		s = Span{s.Begin + step, s.End + step}
	}
	return s, true
}

// Spans returns the times of a reservation that have some of a span, ascending.
func Spans(r *apiv1.Reservation, in Span) []Span {
	var spans []Span
	for at := in.Begin; len(spans) < most; {
		s, more := At(r, at)
		if !more || s.Begin >= in.End {
			break
		}
		spans = append(spans, s)
		at = s.End
	}
	return spans
}

// Meets reports whether a reservation has some of a span.
func Meets(r *apiv1.Reservation, span Span) bool {
	s, more := At(r, span.Begin)
	return more && s.Meets(span)
}

// Clash reports whether two reservations ever have time in common, after a time.
func Clash(a, b *apiv1.Reservation, now int64) bool {
	if Period(a) == 0 {
		a, b = b, a
	}
	if Period(b) == 0 {
		s, more := At(b, now)
		return more && Meets(a, s)
	}
	// Both come again for ever. Everything that they do together happens in the week after both have begun.
	begin := max(now, First(a).Begin, First(b).Begin)
	return slices.ContainsFunc(Spans(a, Span{begin, begin + week + day}), func(s Span) bool { return Meets(b, Span{max(s.Begin, begin), s.End}) })
}
