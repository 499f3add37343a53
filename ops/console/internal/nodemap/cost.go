package nodemap

import (
	"fmt"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxListedJobs keeps a confirmation's button within reach. The totals count all jobs.
	maxListedJobs = 5
	// maxDelayedJobs is the number of pending jobs at which PlanDrain stops listing them.
	maxDelayedJobs = 100
)

func renderCost(plan *apiv1.PlanDrainResponse, clock ui.Clock) g.Node {
	delayed := ui.Count(len(plan.Waiting), "pending job")
	if len(plan.Waiting) >= maxDelayedJobs {
		delayed = "at least " + delayed
	}
	return h.Div(h.ID("drain-cost"), h.Class("drain-cost"),
		h.P(g.Textf("Drained nodes get no new jobs. This affects %s and delays %s.", ui.Count(len(plan.Running), "running job"), delayed)),
		renderDeadlines(plan, clock),
		g.If(len(plan.Running) > 0, g.Group{renderChoices(plan, clock), renderRunningJobs(plan.Running, clock)}),
		renderPendingJobs(plan.Waiting),
		g.If(max(len(plan.Running), len(plan.Waiting)) > maxListedJobs,
			h.P(ui.Muted("Only the most affected jobs are listed. For more, type "), ui.Code("muster plan drain NODES"))))
}

// renderDeadlines says what becomes of the stops that are announced already.
func renderDeadlines(plan *apiv1.PlanDrainResponse, clock ui.Clock) g.Node {
	var notices g.Group
	for _, job := range plan.Running {
		if job.StopMessage != "" {
			notices = append(notices, ui.Notice(ui.Bad, g.Text("Job "), ui.JobLink(job.JobId), g.Text(" is stopped at "), clock.Time(job.EndTime),
				g.Text(", even if you let jobs finish: "+job.StopMessage+".")))
		}
	}
	if others := len(notices) - maxListedJobs; others > 0 {
		notices = append(notices[:maxListedJobs], ui.Notice(ui.Bad, g.Text("The same holds for "+ui.Count(others, "more job")+".")))
	}
	if plan.ReplacedDeadline != nil {
		notices = append(notices, ui.Notice(ui.Warning, g.Text("An earlier drain stops the jobs at "), clock.Time(plan.ReplacedDeadline),
			g.Text(". Your choice replaces that deadline. A job that has had its notice may still stop by itself.")))
	}
	return notices
}

func formatGPUHours(seconds uint64) string {
	hours := float64(seconds) / 3600
	if hours >= 100 {
		return ui.Number(uint64(hours + 0.5))
	}
	return fmt.Sprintf("%.1f", hours)
}

// renderChoices compares waiting for the running jobs with stopping them.
func renderChoices(plan *apiv1.PlanDrainResponse, clock ui.Clock) g.Node {
	finishing := g.Text("It is unknown when the nodes are empty: a job has no time limit, or its cleanup is unconfirmed.")
	if plan.FreeTime != nil {
		finishing = g.Group{h.Strong(g.Text(formatGPUHours(plan.IdleGpuS) + " idle GPU-hours")),
			g.Text(" until the nodes are empty, by "), clock.Time(plan.FreeTime)}
	}
	return ui.Facts(
		ui.Fact("If the jobs finish", finishing),
		ui.Fact("If they stop now", h.Strong(g.Text(formatGPUHours(plan.LostGpuS)+" lost GPU-hours")), g.Text(" of unsaved work")))
}

func renderRunningJobs(jobs []*apiv1.DisturbedJob, clock ui.Clock) g.Node {
	var rows []g.Node
	for _, job := range jobs[:min(len(jobs), maxListedJobs)] {
		restart := "Waits for nodes"
		if job.NeverAgain {
			restart = "Is not requeued"
		} else if job.Moves {
			restart = "Restarts on other nodes"
		}
		rows = append(rows, h.Tr(h.Td(ui.JobLink(job.JobId)), h.Td(clock.Time(job.EndTime)), ui.TextCell(restart), ui.NumberCell(formatGPUHours(job.LostGpuS))))
	}
	return ui.Table([]ui.Column{{Label: "Running job"}, {Label: "Ends by"}, {Label: "If stopped"}, {Label: "Lost GPU-hours", Numeric: true}}, rows)
}

// renderPendingJobs names the jobs that lose their planned start in one line, so that they do not hide the known delays.
func renderPendingJobs(jobs []*apiv1.DisturbedJob) g.Node {
	var unplanned []uint32
	var rows []g.Node
	for _, job := range jobs {
		if job.Stuck {
			unplanned = append(unplanned, job.JobId)
		} else if len(rows) < maxListedJobs {
			rows = append(rows, h.Tr(h.Td(ui.JobLink(job.JobId)), ui.NumberCell(ui.Duration(time.Duration(job.DelayS)*time.Second))))
		}
	}
	return g.Group{
		g.If(len(rows) > 0, ui.Table([]ui.Column{{Label: "Pending job"}, {Label: "Starts later by", Numeric: true}}, rows)),
		g.If(len(unplanned) > 0, h.P(g.Text("Pending jobs that lose their planned start: "), renderJobLinks(unplanned, 0))),
	}
}
