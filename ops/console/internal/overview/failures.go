package overview

import (
	"fmt"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

func renderJobCell(id uint32, name string) g.Node {
	return h.Td(ui.JobLink(id), renderJobName(name))
}

func renderJobName(name string) g.Node {
	return h.Span(h.Class("overview-name"), h.Title(name), g.Text(name))
}

// renderFailedJobCell links an array to its failed elements, because the element with the array's id may have succeeded.
func renderFailedJobCell(job *queryv1.JobRow) g.Node {
	if len(job.Elements) == 0 {
		return renderJobCell(job.JobId, job.Name)
	}
	return h.Td(ui.Link(ui.ArrayURL(job.JobId)+"&state=failed", fmt.Sprint(job.JobId, " (array)")), renderJobName(job.Name))
}

func (o *overview) renderRestarts() g.Node {
	const title = "Recent recoveries"
	if len(o.summary.Restarts) == 0 {
		return ui.Section(title, h.ID("restarts"), ui.Empty("No recoveries", g.Text("No unfinished job was restarted in the last 24 hours.")))
	}
	rows := g.Map(o.summary.Restarts, func(restart *queryv1.JobRestart) g.Node {
		cause := g.Group{g.Text(ui.EnumWords(restart.Failure.String(), "FAILURE_CLASS_"))}
		if restart.FaultNode != "" {
			cause = append(cause, g.Text(" on "), ui.NodeLink(restart.FaultNode))
		}
		return h.Tr(h.ID(fmt.Sprintf("restart-%d-%d-%x-%d", restart.JobId, restart.Attempt, restart.FaultNode, restart.EndTime.GetSeconds())),
			renderJobCell(restart.JobId, restart.JobName), h.Td(cause), h.Td(renderOutcome(restart)), h.Td(h.Class("num"), o.clock.Ago(restart.EndTime)))
	})
	columns := []ui.Column{{Label: "Job"}, {Label: "Cause"}, {Label: "Outcome"}, {Label: "When", Numeric: true}}
	return ui.Section(title, h.ID("restarts"), ui.Table(columns, rows))
}

func renderOutcome(restart *queryv1.JobRestart) g.Node {
	switch {
	case restart.RestartTime != nil:
		return ui.Badge(ui.Good, "Restarted in "+ui.Duration(jobreport.RestartedAfter(restart.FaultTime, restart.EndTime, restart.RestartTime)))
	case restart.Held:
		return ui.Badge(ui.Bad, "Held")
	}
	return ui.Badge(ui.Warning, "Not restarted yet")
}

func (o *overview) renderFailures() g.Node {
	const title = "Recently failed jobs"
	if o.failedError != nil {
		return ui.Section(title, h.ID("failures"), ui.Notice(ui.Warning, renderMessage(errdetail.Sentence(o.failedError))))
	}
	if len(o.failed.Rows) == 0 {
		return ui.Section(title, h.ID("failures"), ui.Empty("No failures", g.Text("No job failed in the last 24 hours.")))
	}
	rows := g.Map(o.failed.Rows, func(job *queryv1.JobRow) g.Node {
		return h.Tr(h.ID(fmt.Sprintf("failed-%d", job.JobId)),
			renderFailedJobCell(job), ui.TextCell(job.User), h.Td(ui.JobBadge(job.State)), h.Td(h.Class("num"), o.clock.Ago(job.EndTime)))
	})
	columns := []ui.Column{{Label: "Job"}, {Label: "User"}, {Label: "State"}, {Label: "When", Numeric: true}}
	hasMore := int(o.failed.TotalRows) > len(rows)
	return ui.Section(title, h.ID("failures"), ui.Table(columns, rows),
		g.If(hasMore, ui.Link(ui.JobsPath+"?state=failed&since=24h&sort=-end", "All failed jobs of the last 24 hours")))
}
