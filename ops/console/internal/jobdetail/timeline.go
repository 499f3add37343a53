package jobdetail

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// Rows of the timeline, in pixels from its top.
const (
	failureRow     = 34
	attemptRow     = 40
	attemptHeight  = 20
	spanRow        = 63
	spanHeight     = 22
	checkpointRow  = 89
	tickHeight     = 12
	timelineHeight = 106
)

// Resolution of the timeline, for a window of 1,000 pixels or more.
const (
	// checkpointBins and failureBins are the numbers of marks that fit side by side. Closer events share a mark.
	checkpointBins = 240
	failureBins    = 72
	// minLabelShare is the part of the width that an attempt's number needs.
	minLabelShare = 0.02
)

// zoomParameter is a duration up to the job's end, or the number of an attempt.
const zoomParameter = "zoom"

var kindTones = map[checkpoint.SpanKind]ui.Tone{checkpoint.SpanUseful: ui.Good, checkpoint.SpanLost: ui.Bad, checkpoint.SpanOverhead: ui.Warning}

var kindNames = map[checkpoint.SpanKind]string{checkpoint.SpanUseful: "Useful", checkpoint.SpanLost: "Lost", checkpoint.SpanOverhead: "Starting"}

func (v *view) timeline() g.Node {
	axis := v.axis()
	description := fmt.Sprintf("%s from %s to %s. The table of attempts has the details.",
		ui.Count(len(v.Attempts), "attempt"), v.clock.Format(axis.From), v.clock.Format(axis.To))
	chart := h.SVG(h.Class("job-timeline"), h.Height(fmt.Sprint(timelineHeight)), h.Role("group"), h.Aria("label", description),
		axis.Ticks(), g.El("g", v.attemptBars(axis)), g.El("g", v.spanBars(axis)), g.El("g", v.checkpointMarks(axis)), g.El("g", v.failureMarks(axis)))
	lanes := h.Div(h.Class("job-lanes"), h.Aria("hidden", "true"), g.Map([]string{"Failures", "Attempts", "Time spent", "Checkpoints"}, ui.Muted))
	legend := ui.Legend([]ui.Segment{
		{Label: "Useful", Tone: ui.Good}, {Label: "Starting", Tone: ui.Warning}, {Label: "Lost (half height)", Tone: ui.Bad},
		{Label: "Checkpoint", Tone: ui.Special},
	})
	var ledgerNote g.Node
	if v.ledgerErr != nil {
		ledgerNote = ui.Muted("Only checkpoints that were resumed from are shown: " + errdetail.Sentence(v.ledgerErr))
	}
	return ui.Section("Timeline", h.ID("timeline"), h.Div(h.Class("job-chart"), lanes, chart),
		h.Div(h.Class("job-chart-footer"), legend, v.zoomTabs()), ledgerNote)
}

// wholeRun begins with the first placement, because a long wait in the queue would leave no space for the rest.
func (v *view) wholeRun() ui.Axis {
	return ui.Axis{From: v.Attempts[0].PlaceTime.AsTime(), To: v.clock.OrNow(v.Job.Status.EndTime), Zone: v.clock.Zone}
}

func (v *view) axis() ui.Axis {
	axis, zoom := v.wholeRun(), v.request.Query().Get(zoomParameter)
	if length, err := time.ParseDuration(zoom); err == nil && length > 0 && length < axis.To.Sub(axis.From) {
		axis.From = axis.To.Add(-length)
	}
	for _, attempt := range v.Attempts {
		if zoom != fmt.Sprint(attempt.Number) {
			continue
		}
		from, to := attempt.PlaceTime.AsTime(), v.clock.OrNow(attempt.EndTime)
		margin := to.Sub(from) / 20
		axis.From, axis.To = from.Add(-margin), to.Add(margin)
	}
	return axis
}

func (v *view) zoomTabs() g.Node {
	zoom, whole := v.request.Query().Get(zoomParameter), v.wholeRun()
	tabs := []ui.Tab{{Label: "Whole run", Href: v.link(zoomParameter, ""), Current: zoom == ""}}
	for _, hours := range []int{7 * 24, 24, 1} {
		if length := time.Duration(hours) * time.Hour; length < whole.To.Sub(whole.From) {
			value := fmt.Sprint(hours, "h")
			tabs = append(tabs, ui.Tab{Label: "Last " + ui.Duration(length), Href: v.link(zoomParameter, value), Current: zoom == value})
		}
	}
	if number, err := parseNumber(zoom); err == nil {
		tabs = append(tabs, ui.Tab{Label: fmt.Sprint("Attempt ", number), Href: v.link(), Current: true})
	}
	if len(tabs) == 1 {
		return nil
	}
	return ui.Tabs("Period of the timeline", tabs...)
}

func overlaps(axis ui.Axis, from, to time.Time) bool {
	return !to.Before(axis.From) && !from.After(axis.To)
}

func rectangle(axis ui.Axis, from, to time.Time, top, height int, children ...g.Node) g.Node {
	return g.El("rect", g.Attr("x", axis.X(from)), h.Width(axis.Width(from, to)), g.Attr("y", fmt.Sprint(top)), h.Height(fmt.Sprint(height)), g.Group(children))
}

// attemptBars link to the zoomed timeline. The table of attempts has the same links for the keyboard.
func (v *view) attemptBars(axis ui.Axis) g.Group {
	var bars g.Group
	for _, attempt := range v.Attempts {
		from, to := attempt.PlaceTime.AsTime(), v.clock.OrNow(attempt.EndTime)
		if !overlaps(axis, from, to) {
			continue
		}
		number := fmt.Sprint(attempt.Number)
		tooltip := fmt.Sprintf("Attempt %s: %s to %s (%s)", number, v.clock.Format(from), v.clock.Format(to), ui.Duration(to.Sub(from)))
		label := g.El("text", g.Attr("x", axis.X(from)), g.Attr("dx", "4"), g.Attr("y", fmt.Sprint(attemptRow+14)), g.Text(number))
		bars = append(bars, h.A(h.Class("job-attempt"), h.Href(v.link(zoomParameter, number)), h.TabIndex("-1"), ui.Tooltip(tooltip),
			rectangle(axis, from, to, attemptRow, attemptHeight), g.If(axis.Fraction(to)-axis.Fraction(from) >= minLabelShare, label)))
	}
	return bars
}

func (v *view) spanBars(axis ui.Axis) g.Group {
	last := v.lastAttempt()
	isLastKept := last.StartTime != nil && (last.EndTime == nil || last.FinalState == apiv1.JobState_JOB_STATE_COMPLETED)
	if v.ledgerErr != nil && !isLastKept {
		return nil // without the ledger everything would seem lost
	}
	var bars g.Group
	for _, span := range checkpoint.Spans(v.Job, v.Attempts, v.ledger.GetCheckpoints(), v.clock.Now) {
		from, to := time.UnixMilli(span.Start), time.UnixMilli(span.End)
		if !overlaps(axis, from, to) {
			continue
		}
		height := spanHeight
		if span.Kind == checkpoint.SpanLost {
			height /= 2
		}
		tooltip := fmt.Sprintf("%s: %s from %s", kindNames[span.Kind], ui.Duration(to.Sub(from)), v.clock.Format(from))
		bars = append(bars, rectangle(axis, from, to, spanRow+spanHeight-height, height, h.Class("job-span "+kindTones[span.Kind].Class()), ui.Tooltip(tooltip)))
	}
	return bars
}

// event is a moment on the timeline.
type event struct {
	at   time.Time
	text string
}

// cluster stands for events that are too close to tell apart.
type cluster struct {
	first, last event
	count       int
}

// clusterEvents returns at most bins+1 clusters, which begin at least a bin's width apart.
func clusterEvents(axis ui.Axis, events []event, bins int) []cluster {
	slices.SortStableFunc(events, func(a, b event) int { return a.at.Compare(b.at) })
	width := axis.To.Sub(axis.From) / time.Duration(bins)
	var clusters []cluster
	for _, e := range events {
		if !overlaps(axis, e.at, e.at) {
			continue
		}
		if n := len(clusters); n == 0 || e.at.Sub(clusters[n-1].first.at) > width {
			clusters = append(clusters, cluster{first: e})
		}
		current := &clusters[len(clusters)-1]
		current.last = e
		current.count++
	}
	return clusters
}

func (c cluster) tooltip(noun string) g.Node {
	if c.count == 1 {
		return ui.Tooltip(c.last.text)
	}
	return ui.Tooltip(ui.Count(c.count, noun) + ". The latest: " + c.last.text)
}

// checkpointMarks adds the attempts' resume points to the ledger, which forgets old entries.
func (v *view) checkpointMarks(axis ui.Axis) g.Node {
	type identity struct {
		path string
		step uint64
	}
	var events []event
	seen := map[identity]bool{}
	add := func(point *apiv1.ResumePoint) {
		key := identity{point.GetPath(), point.GetStep()}
		if point.GetSaveTime() == nil || seen[key] {
			return
		}
		seen[key] = true
		at := point.SaveTime.AsTime()
		events = append(events, event{at, fmt.Sprintf("Checkpoint of %s at %s", describeSavedStep(point.Step), v.clock.Format(at))})
	}
	for _, entry := range v.ledger.GetCheckpoints() {
		if entry.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !entry.Torn && !entry.Excluded && !entry.Skipped && !entry.Abandoned {
			add(checkpoint.Point(entry))
		}
	}
	for _, attempt := range v.Attempts {
		add(attempt.Resume)
		add(attempt.LocalResume)
	}
	return g.Map(clusterEvents(axis, events, checkpointBins), func(c cluster) g.Node {
		return g.El("rect", h.Class("job-checkpoint"), g.Attr("x", axis.X(c.first.at)), g.Attr("y", fmt.Sprint(checkpointRow)), h.Width("2"),
			h.Height(fmt.Sprint(tickHeight)), c.tooltip("checkpoint"))
	})
}

func (v *view) failureMarks(axis ui.Axis) g.Node {
	var events []event
	for _, attempt := range v.Attempts {
		for _, change := range attempt.Membership.GetChanges() {
			if at := v.clock.OrNow(cmp.Or(change.FaultTime, change.Time)); change.Cause == apiv1.NodeChange_CAUSE_FAILED {
				events = append(events, event{at, fmt.Sprintf("Attempt %d at %s. %s", attempt.Number, v.clock.Format(at), sentence(jobreport.NodeChange(change)))})
			}
		}
		if jobreport.Failed(attempt) {
			at := v.clock.OrNow(cmp.Or(attempt.FaultTime, attempt.EndTime))
			text := fmt.Sprintf("Attempt %d at %s. %s", attempt.Number, v.clock.Format(at), failureName(attempt.Failure))
			if attempt.EndSentence != "" {
				text += ": " + attempt.EndSentence
			}
			events = append(events, event{at, text})
		}
	}
	return g.Map(clusterEvents(axis, events, failureBins), func(c cluster) g.Node {
		mark := "×"
		if c.count > 1 {
			mark = fmt.Sprint(c.count)
		}
		return g.El("text", h.Class("job-failure"), g.Attr("x", axis.X(c.first.at)), g.Attr("y", fmt.Sprint(failureRow)), g.Text(mark), c.tooltip("failure"))
	})
}
