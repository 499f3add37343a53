package jobdetail

import (
	"fmt"
	"slices"
	"strconv"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/proto/losses"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// leastRateSpanS keeps two reports that come close together from giving a wild rate.
const leastRateSpanS = 30

// progress plots the samples and the evaluations on the timeline's axis.
func (v *view) progress() g.Node {
	axis := v.axis()
	restarts := v.restartMarks(axis)
	var plots g.Group
	var lossNote string
	if points := binPoints(v.Attempts, axis, readLosses); len(points) > 0 {
		isFromStart := !axis.From.After(v.wholeRun().From)
		s := lossScale(points, isFromStart)
		plots = append(plots, plot{"Loss", ui.Special, formatFigure, s}.render(points, axis, restarts))
		lossNote = describeLosses(points, s)
	}
	if rates := binPoints(v.Attempts, axis, readRates); len(rates) > 0 {
		fromZero := scale{top: scaleOf(rates).top}
		plots = append(plots, plot{"Steps/s", ui.Good, formatFigure, fromZero}.render(rates, axis, restarts))
	}
	if steps := binPoints(v.Attempts, axis, readSteps); len(steps) > 0 {
		formatStep := func(step float64) string { return ui.Number(uint64(step)) }
		plots = append(plots, plot{"Step", ui.Busy, formatStep, scaleOf(steps)}.render(steps, axis, restarts))
	}
	if lane := v.evaluationLane(axis); lane != nil {
		plots = append(plots, lane)
	}
	if len(plots) == 0 {
		return nil
	}
	return ui.Section("Progress", h.ID("progress"), plots, ui.Muted(lossNote+"Dashed lines mark restarts."))
}

func formatFigure(value float64) string { return strconv.FormatFloat(value, 'g', 4, 64) }

func readSteps(samples []*apiv1.ProgressSample) (readings []reading) {
	for _, s := range samples {
		if s.Step > 0 {
			readings = append(readings, readingOf(s, float64(s.Step)))
		}
	}
	return readings
}

func readLosses(samples []*apiv1.ProgressSample) (readings []reading) {
	for _, s := range samples {
		if s.LossMicros == nil && s.LossRange == nil {
			continue
		}
		r := readingOf(s, losses.Value(s.GetLossMicros(), s.LossFemtos))
		if extremes := s.LossRange; extremes != nil {
			r.lowest, r.highest = losses.Value(extremes.LowestMicros, extremes.LowestFemtos), losses.Value(extremes.HighestMicros, extremes.HighestFemtos)
			r.highestStep, r.rise = extremes.HighestStep, extremes.Rise
		}
		if s.LossMicros == nil {
			r.value = r.lowest
		}
		readings = append(readings, r)
	}
	return readings
}

// readRates returns the mean steps per second between the samples of an attempt.
func readRates(samples []*apiv1.ProgressSample) (readings []reading) {
	var from *apiv1.ProgressSample
	for _, s := range samples {
		if from == nil || from.Step == 0 || s.Step < from.Step {
			from = s
			continue
		}
		spanS := s.Time.AsTime().Sub(from.Time.AsTime()).Seconds()
		if s.Step == from.Step || spanS < leastRateSpanS {
			continue
		}
		rate := float64(s.Step-from.Step) / spanS
		if len(readings) == 0 {
			readings = append(readings, readingOf(from, rate))
		}
		readings, from = append(readings, readingOf(s, rate)), s
	}
	return readings
}

// lossScale leaves out the fall at the start of a training, beside which all later changes would look flat.
func lossScale(points []point, isFromStart bool) scale {
	s := scaleOf(points)
	later := slices.IndexFunc(points, func(p point) bool { return p.bin > points[0].bin+curveBins/10 })
	if isFromStart && later > 0 && len(points) >= leastPointsToClip {
		ceiling := scaleOf(points[later:]).top
		// The interval in which the loss first comes down that far still has a part of the fall.
		if settled := slices.IndexFunc(points, func(p point) bool { return p.value <= ceiling }); settled > 0 {
			s.top = scaleOf(points[min(settled+1, later):]).top
		}
	}
	s.isLogarithmic = s.bottom > 0 && s.top > 2*s.bottom
	return s
}

// leastPointsToClip leaves the whole curve to a run of a few minutes.
const leastPointsToClip = 10

// describeLosses explains the plot, and names the step of a spike, which a rollback must precede.
func describeLosses(points []point, s scale) string {
	note := "The band spans the lowest and the highest loss between two samples. "
	if whole := scaleOf(points); whole.top > s.top {
		note += fmt.Sprintf("The first losses, up to %s, are above the scale. ", formatFigure(whole.top))
	}
	if s.isLogarithmic {
		note += "The scale of the loss is logarithmic. "
	}
	if spike := findSpike(points); spike.GetStep() > 0 {
		loss := formatFigure(losses.Value(spike.LossMicros, spike.LossFemtos))
		note = fmt.Sprintf("The largest rise of the loss was to %s, at step %s. ", loss, ui.Number(spike.Step)) + note
	}
	return note
}

// findSpike returns the largest rise from one loss to the next; nil if none is above the noise. A slow rise, and one that an older
// agent has reported, show only between the points of an attempt.
func findSpike(points []point) (spike *apiv1.LossRise) {
	for i, p := range points {
		if p.rise.GetPercent() > spike.GetPercent() {
			spike = p.rise
		}
		if i == 0 || points[i-1].attempt != p.attempt {
			continue
		}
		if percent := losses.RisePercent(points[i-1].highest, p.highest); percent > spike.GetPercent() {
			micros, femtos := losses.Split(&p.highest)
			spike = &apiv1.LossRise{Step: p.highestStep, Percent: percent, LossMicros: *micros, LossFemtos: femtos}
		}
	}
	return spike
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
