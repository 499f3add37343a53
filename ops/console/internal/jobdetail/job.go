package jobdetail

import (
	_ "embed"
	"fmt"
	"strings"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/proto/suspension"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

//go:embed jobdetail.css
var stylesheet string

// Area returns the pages of one job.
func Area() page.Area {
	routes := []page.Route{{Pattern: "GET /jobs/{id}", Serve: showJob}, {Pattern: "GET /jobs/{id}/log", Serve: followLog}}
	for _, action := range actions() {
		routes = append(routes,
			page.Route{Pattern: "GET /jobs/{id}/" + action.verb, Serve: action.confirm},
			page.Route{Pattern: "POST /jobs/{id}/" + action.verb, Serve: action.perform})
	}
	return page.Area{Routes: routes, Stylesheet: stylesheet}
}

func showJob(r *page.Request) (page.Response, error) {
	job, err := loadRecord(r)
	if err != nil {
		return page.Response{}, err
	}
	v := loadView(r, job)
	title := strings.TrimSpace("Job " + job.name + " " + job.Job.Spec.Name)
	body := g.Group{ui.Heading(title, v.stateBadge(), v.buttons()), v.arrayNotice(), v.banner(), v.warnings(), v.tiles(), v.waiting(), v.roles()}
	if len(job.Attempts) > 0 {
		body = append(body, v.timeline(), v.progress(), v.attempts(), v.nodeChanges(), v.deeds(), v.evaluations(), v.protection())
		body = append(body, ui.Columns(v.goodputSplit(), v.gpus()), v.output())
	}
	body = append(body, v.dependencies(), v.steps(), v.details())
	return page.Response{Title: title, Body: body}, nil
}

func (v *view) stateBadge() g.Node {
	status := v.Job.Status
	badge := ui.JobBadge(status.State)
	switch {
	case suspension.Holds(status.Suspension):
		badge = ui.Badge(ui.Warning, "Suspended")
	case v.isPending() && status.Held != 0:
		badge = ui.Badge(ui.Warning, "Held")
	case status.Completing && !v.isPending() && !v.hasEnded():
		badge = ui.Badge(ui.Busy, "Completing")
	}
	return h.Span(h.ID("job-state"), badge)
}

// arrayNotice keeps the page of one record from being taken for that of its array, which may have the same id.
func (j *record) arrayNotice() g.Node {
	array := j.Job.Status.ArrayJobId
	if array == 0 {
		return nil
	}
	return ui.Notice(ui.Neutral, g.Textf("This page covers only %s, not the other elements of its array. ", j.name),
		ui.Link(ui.ArrayURL(array), fmt.Sprint("Show or change all of array ", array)))
}

func (v *view) tiles() g.Node {
	status, last := v.Job.Status, v.lastAttempt()
	if last == nil {
		return nil
	}
	tiles := []ui.Tile{
		{Label: "Attempt", Value: ui.Number(status.Attempt), Note: jobreport.Restarts(status)},
		{Label: "Run time of this attempt", Value: ui.Duration(suspension.Elapsed(last, v.clock.Now)), Note: "time limit: " + formatLimit(status.TimeLimitS)},
	}
	allocation := ui.Tile{Label: "Allocation", Value: ui.Count(status.NumCpus, "CPU"), Note: "on " + ui.Count(status.NumNodes, "node")}
	if status.NumGpus > 0 {
		allocation.Value = ui.Count(status.NumGpus, "GPU")
	}
	if spares := jobreport.Spares(v.Job.Spec, last); spares != "" {
		allocation.Note += "; spares: " + spares
	}
	tiles = append(tiles, allocation)
	if v.goodput != nil {
		lost := millisecondsOf(jobreport.Sum(v.goodput.Split, jobreport.Lost))
		tiles = append(tiles,
			ui.Tile{Label: "Goodput", Value: fmt.Sprintf("%.1f%%", float64(v.goodput.EttrPpm)/1e4), Note: "useful share of all time since the first placement"},
			ui.Tile{Label: "Time lost", Value: ui.Duration(lost), Note: ui.Count(v.goodput.HardwareFailures, "hardware failure")})
		if waited := v.waitedForRestarts(); waited >= time.Second {
			tiles = append(tiles, ui.Tile{Label: "Time waited", Value: ui.Duration(waited), Note: "queued or idle since the first placement"})
		}
	}
	if resume := v.ledger.GetResume(); resume != nil {
		age := v.clock.Now.Sub(checkpoint.Point(resume).SaveTime.AsTime())
		tiles = append(tiles, ui.Tile{Label: "Last checkpoint", Value: ui.Duration(age), Note: "ago, at " + describeSavedStep(resume.Step)})
	}
	return ui.Tiles(tiles...)
}

// waitedForRestarts leaves out the job's first wait in the queue.
func (v *view) waitedForRestarts() time.Duration {
	if wasInterrupted := len(v.Attempts) > 1 || v.isPending(); !wasInterrupted {
		return 0
	}
	firstWait := v.wholeRun().From.Sub(v.Job.Status.SubmitTime.AsTime())
	return millisecondsOf(jobreport.Sum(v.goodput.Split, jobreport.Waiting)) - firstWait
}
