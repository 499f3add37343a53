package jobdetail

import (
	"fmt"
	"math"
	"strings"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// A plot is curveBins units wide, and has at most one point in each, however many attempts there are.
	curveBins = 500
	// The rows of a plot, in pixels. The axis has the space above them.
	curveTop, curveHeight = 24, 110
)

// reading is a figure at one time, with its extremes since the reading before.
type reading struct {
	at                     time.Time
	value, lowest, highest float64
	highestStep            uint64
	// rise is set only for a loss.
	rise *apiv1.LossRise
}

func readingOf(s *apiv1.ProgressSample, value float64) reading {
	return reading{at: s.Time.AsTime(), value: value, lowest: value, highest: value, highestStep: s.Step}
}

// point has the last value in a bin, and the extremes of all readings there.
type point struct {
	reading
	attempt uint32
	bin     int
}

// binPoints returns the readings of all attempts that are on an axis.
func binPoints(attempts []*apiv1.Attempt, axis ui.Axis, read func([]*apiv1.ProgressSample) []reading) (points []point) {
	for _, attempt := range attempts {
		for _, r := range read(attempt.Samples) {
			if end := attempt.EndTime; end != nil && r.at.After(end.AsTime()) { // The last output is read after the program's exit.
				r.at = end.AsTime()
			}
			if !overlaps(axis, r.at, r.at) {
				continue
			}
			next := point{reading: r, attempt: attempt.Number, bin: int(curveBins * axis.Fraction(r.at))}
			for len(points) > 0 && points[len(points)-1].bin >= next.bin {
				covered := points[len(points)-1]
				points, next.lowest = points[:len(points)-1], min(next.lowest, covered.lowest)
				if covered.highest > next.highest {
					next.highest, next.highestStep = covered.highest, covered.highestStep
				}
				if covered.rise.GetPercent() > next.rise.GetPercent() {
					next.rise = covered.rise
				}
			}
			points = append(points, next)
		}
	}
	return points
}

// scale maps values to the rows of a plot.
type scale struct {
	bottom, top   float64
	isLogarithmic bool
}

func scaleOf(points []point) scale {
	s := scale{bottom: math.Inf(1), top: math.Inf(-1)}
	for _, p := range points {
		s.bottom, s.top = min(s.bottom, p.lowest), max(s.top, p.highest)
	}
	return s
}

// y puts a value above the scale at its top.
func (s scale) y(value float64) float64 {
	value = min(value, s.top)
	switch {
	case s.top <= s.bottom:
		return curveHeight / 2
	case s.isLogarithmic:
		return curveHeight * math.Log(s.top/value) / math.Log(s.top/s.bottom)
	}
	return curveHeight * (s.top - value) / (s.top - s.bottom)
}

// plot draws one figure as a line, in a band between its extremes.
type plot struct {
	name   string
	tone   ui.Tone
	format func(float64) string
	scale  scale
}

func (c plot) render(points []point, axis ui.Axis, restarts g.Node) g.Node {
	var line, band strings.Builder
	for i, p := range points {
		from := p.bin
		if i == 0 || p.attempt != points[i-1].attempt {
			fmt.Fprintf(&line, "M%d %.1fh0", p.bin, c.scale.y(p.value)) // h0 makes a single sample a dot
		} else {
			fmt.Fprintf(&line, "L%d %.1f", p.bin, c.scale.y(p.value))
			from = points[i-1].bin
		}
		if top, bottom := c.scale.y(p.highest), c.scale.y(p.lowest); bottom-top >= 1 {
			fmt.Fprintf(&band, "M%d %.0fH%dV%.0fH%dz", from, top, p.bin, bottom, from)
		}
	}
	whole := scaleOf(points)
	description := fmt.Sprintf("%s over time: first %s, last %s, lowest %s, highest %s",
		c.name, c.format(points[0].value), c.format(points[len(points)-1].value), c.format(whole.bottom), c.format(whole.top))
	// A path cannot have percentages, so it is stretched by an SVG element of its own.
	paths := h.SVG(h.Class(c.tone.Class()), g.Attr("y", fmt.Sprint(curveTop)), h.Height(fmt.Sprint(curveHeight)),
		g.Attr("preserveAspectRatio", "none"), g.Attr("viewBox", fmt.Sprintf("0 0 %d %d", curveBins, curveHeight)),
		g.El("path", h.Class("job-band"), g.Attr("d", band.String())), g.El("path", g.Attr("d", line.String())))
	return h.Div(h.Class("job-chart"),
		h.Div(h.Class("job-scale"), h.Aria("hidden", "true"),
			ui.Muted(c.format(c.scale.top)), h.Strong(g.Text(c.name)), ui.Muted(c.format(c.scale.bottom))),
		h.SVG(h.Class("job-curve"), h.Height(fmt.Sprint(curveTop+curveHeight)), h.Role("img"), h.Aria("label", description),
			axis.Ticks(), restarts, paths))
}
