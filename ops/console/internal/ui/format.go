package ui

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"google.golang.org/protobuf/types/known/timestamppb"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"
)

// None stands where a value is missing.
const None = "–"

const day = 24 * time.Hour

// Integer is a type that Number formats.
type Integer interface {
	~int | ~int32 | ~int64 | ~uint | ~uint32 | ~uint64
}

// Number formats an integer with separators: "12,345".
func Number[T Integer](n T) string { return humanize.Comma(int64(n)) }

// Count formats a number of things whose plural ends in s: "1 node", "2,000 nodes".
func Count[T Integer](n T, noun string) string { return english.Plural(int(n), noun, noun+"s") }

// Percent formats part as a percentage of whole. Only nothing is "0%", and only everything is "100%".
func Percent(part, whole float64) string {
	if whole <= 0 {
		return None
	}
	percent := 100 * part / whole
	switch {
	case percent > 0 && percent < 1:
		return "<1%"
	case percent > 99 && percent < 100:
		return ">99%"
	}
	return strconv.FormatFloat(percent, 'f', 0, 64) + "%"
}

// Duration formats a duration by its two largest units: "45s", "3m 20s", "2d 4h". A negative duration is "0s".
func Duration(d time.Duration) string {
	switch {
	case d >= day:
		return formatUnits(d/day, "d", d%day/time.Hour, "h")
	case d >= time.Hour:
		return formatUnits(d/time.Hour, "h", d%time.Hour/time.Minute, "m")
	case d >= time.Minute:
		return formatUnits(d/time.Minute, "m", d%time.Minute/time.Second, "s")
	}
	return fmt.Sprintf("%ds", max(d, 0)/time.Second)
}

func formatUnits(major time.Duration, majorUnit string, minor time.Duration, minorUnit string) string {
	if minor == 0 {
		return fmt.Sprintf("%d%s", major, majorUnit)
	}
	return fmt.Sprintf("%d%s %d%s", major, majorUnit, minor, minorUnit)
}

// Capitalize puts the first letter in upper case.
func Capitalize(text string) string {
	first, size := utf8.DecodeRuneInString(text)
	if size == 0 {
		return ""
	}
	return string(unicode.ToUpper(first)) + text[size:]
}

// Clock formats times for one viewer.
type Clock struct {
	// Now is the time of the request.
	Now time.Time
	// Zone is the viewer's time zone. It is never nil.
	Zone *time.Location
}

// OrNow returns the end of something, or the present if that is not set.
func (c Clock) OrNow(end *timestamppb.Timestamp) time.Time {
	if end == nil {
		return c.Now
	}
	return end.AsTime()
}

// Format returns the time of day for today, adds the date for other days, and the year for other years.
func (c Clock) Format(t time.Time) string {
	t = t.In(c.Zone)
	now := c.Now.In(c.Zone)
	switch {
	case t.Year() != now.Year():
		return t.Format("Jan 2 2006, 15:04")
	case t.YearDay() != now.YearDay():
		return t.Format("Jan 2, 15:04")
	}
	return t.Format(time.TimeOnly)
}

// Time shows a time as Format does, with the whole time as a tooltip. An unset time is None.
func (c Clock) Time(t *timestamppb.Timestamp) g.Node {
	return c.renderTime(t, c.Format(t.AsTime()))
}

// Ago shows a time relative to now, a past one by its largest unit: "5m ago", "in 3h 59m". An unset time is None.
func (c Clock) Ago(t *timestamppb.Timestamp) g.Node {
	elapsed := c.Now.Sub(t.AsTime())
	largest, _, _ := strings.Cut(Duration(elapsed.Abs()), " ")
	switch {
	case elapsed.Abs() < time.Second:
		return c.renderTime(t, "now")
	case elapsed < 0:
		return c.renderTime(t, "in "+Duration(-elapsed))
	}
	return c.renderTime(t, largest+" ago")
}

func (c Clock) renderTime(t *timestamppb.Timestamp, text string) g.Node {
	if t == nil {
		return g.Text(None)
	}
	local := t.AsTime().In(c.Zone)
	return h.Time(h.DateTime(local.Format(time.RFC3339)), h.Title(local.Format("Mon 2006-01-02 15:04:05 MST")), g.Text(text))
}
