package jobdetail

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// A plot is curveBins units wide, and has at most one point in each, however many attempts there are.
	curveBins = 1000
	// The rows of a plot, in pixels. The axis has the space above them.
	curveTop, curveHeight = 24, 110
)

// curve is one figure of the progress samples.
type curve struct {
	name   string
	tone   ui.Tone
	read   func(*apiv1.ProgressSample) (value float64, isKnown bool)
	format func(float64) string
}

var curves = []curve{
	{
		name: "Step", tone: ui.Busy,
		read:   func(s *apiv1.ProgressSample) (float64, bool) { return float64(s.Step), s.Step > 0 },
		format: func(step float64) string { return ui.Number(uint64(step)) },
	},
	{
		name: "Loss", tone: ui.Special,
		read: func(s *apiv1.ProgressSample) (float64, bool) {
			return float64(s.GetLossMicros()) / 1e6, s.LossMicros != nil
		},
		format: func(loss float64) string { return strconv.FormatFloat(loss, 'g', 4, 64) },
	},
}

type point struct {
	attempt uint32
	bin     int
	value   float64
}

// progress plots the samples on the timeline's axis.
func (v *view) progress() g.Node {
	axis := v.axis()
	var plots g.Group
	for _, c := range curves {
		if points := c.pointsOf(v.Attempts, axis); len(points) > 0 {
			plots = append(plots, c.plot(points, axis, v.restartMarks(axis)))
		}
	}
	return g.If(len(plots) > 0, ui.Section("Progress", h.ID("progress"), plots, ui.Muted("Dashed lines mark restarts.")))
}

// pointsOf returns the last sample of each bin.
func (c curve) pointsOf(attempts []*apiv1.Attempt, axis ui.Axis) (points []point) {
	for _, attempt := range attempts {
		for _, sample := range attempt.Samples {
			value, isKnown := c.read(sample)
			t := sample.Time.AsTime()
			if !isKnown || t.Before(axis.From) || t.After(axis.To) {
				continue
			}
			bin := int(curveBins * axis.Fraction(t))
			for len(points) > 0 && points[len(points)-1].bin >= bin {
				points = points[:len(points)-1]
			}
			points = append(points, point{attempt: attempt.Number, bin: bin, value: value})
		}
	}
	return points
}

func (c curve) plot(points []point, axis ui.Axis, restarts g.Node) g.Node {
	lowest, highest := math.Inf(1), math.Inf(-1)
	for _, p := range points {
		lowest, highest = min(lowest, p.value), max(highest, p.value)
	}
	var path strings.Builder
	for i, p := range points {
		y := curveHeight / 2.0
		if highest > lowest {
			y = curveHeight * (highest - p.value) / (highest - lowest)
		}
		if i == 0 || p.attempt != points[i-1].attempt {
			fmt.Fprintf(&path, "M%d %.1fh0", p.bin, y) // h0 makes a single sample a dot
		} else {
			fmt.Fprintf(&path, "L%d %.1f", p.bin, y)
		}
	}
	description := fmt.Sprintf("%s over time: first %s, last %s, lowest %s, highest %s",
		c.name, c.format(points[0].value), c.format(points[len(points)-1].value), c.format(lowest), c.format(highest))
	// A path cannot have percentages, so it is stretched by an SVG element of its own.
	line := h.SVG(g.Attr("y", fmt.Sprint(curveTop)), h.Height(fmt.Sprint(curveHeight)), g.Attr("preserveAspectRatio", "none"),
		g.Attr("viewBox", fmt.Sprintf("0 0 %d %d", curveBins, curveHeight)), g.El("path", h.Class(c.tone.Class()), g.Attr("d", path.String())))
	return h.Div(h.Class("job-chart"),
		h.Div(h.Class("job-scale"), h.Aria("hidden", "true"), ui.Muted(c.format(highest)), h.Strong(g.Text(c.name)), ui.Muted(c.format(lowest))),
		h.SVG(h.Class("job-curve"), h.Height(fmt.Sprint(curveTop+curveHeight)), h.Role("img"), h.Aria("label", description), axis.Ticks(), restarts, line))
}

// restartMarks draws the starts of later attempts. Of close ones only the first is drawn.
func (v *view) restartMarks(axis ui.Axis) (marks g.Group) {
	lastBin := -1
	for _, attempt := range v.Attempts[1:] {
		t := attempt.StartTime.AsTime()
		bin := int(failureBins * axis.Fraction(t))
		if t.Before(axis.From) || t.After(axis.To) || bin <= lastBin {
			continue
		}
		lastBin = bin
		marks = append(marks, g.El("line", h.Class("job-restart"), g.Attr("x1", axis.X(t)), g.Attr("x2", axis.X(t)), g.Attr("y1", fmt.Sprint(curveTop)),
			g.Attr("y2", "100%"), ui.Tooltip(fmt.Sprintf("Attempt %d started at %s", attempt.Number, v.clock.Format(t)))))
	}
	return marks
}
