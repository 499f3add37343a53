package overview

import (
	"fmt"
	"slices"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func (o *overview) renderAttention() g.Node {
	items := o.cluster.Attention.GetItems()
	if len(items) == 0 {
		return ui.Notice(ui.Good, h.Strong(g.Text("Nothing needs attention. ")),
			g.Text("There is no alarm, and no job, controller or node has a problem."))
	}
	return ui.Section("Needs attention", h.ID("attention"), h.Ul(h.Class("attention"), g.Map(items, o.renderItem)))
}

func (o *overview) renderItem(item *apiv1.AttentionItem) g.Node {
	tone := ui.Warning
	if item.IsFailure {
		tone = ui.Bad
	}
	badge := ui.Badge(tone, ui.EnumWords(item.Kind.String(), "KIND_"))
	if len(item.Examples) == 0 {
		return h.Li(badge, h.Div(renderMessage(item.Message)))
	}
	examples := g.Map(item.Examples, o.renderExample)
	if others := int(item.Count) - len(item.Examples); others > 0 {
		all := ui.WithQuery(ui.NodesPath, nil, "state", "attention")
		if item.Kind == apiv1.AttentionItem_KIND_JOBS {
			all = ui.WithQuery(ui.JobsPath, nil, "partition", item.Name, "needs", item.Reason)
		}
		examples = append(examples, h.Li(ui.Link(all, "and "+ui.Number(others)+" more")))
	}
	return h.Li(badge, h.Div(h.Strong(g.Text(item.Message)), h.Ul(h.Class("examples"), examples)))
}

func (o *overview) renderExample(example *apiv1.AttentionExample) g.Node {
	since := g.If(example.Since != nil, h.Span(h.Class("muted"), g.Text("("), o.clock.Ago(example.Since), g.Text(")")))
	if example.JobId == 0 {
		return h.Li(h.ID("problem-"+example.Name), ui.NodeLink(example.Name), g.Text(" "+example.Message+" "), since)
	}
	return h.Li(h.ID(fmt.Sprint("needy-", example.JobId)), ui.JobLink(example.JobId), renderJobName(example.Name),
		g.Text(" of "+example.User+": "+example.Message+" "), since)
}

// isListed reports whether an item of a kind has a name; "" for the kinds that have none.
func (o *overview) isListed(kind apiv1.AttentionItem_Kind, name string) bool {
	return slices.ContainsFunc(o.cluster.Attention.GetItems(), func(item *apiv1.AttentionItem) bool {
		return item.Kind == kind && item.Name == name
	})
}

// renderMessage shows the parts of a message that are between backquotes as code.
func renderMessage(message string) g.Node {
	var parts g.Group
	for i, part := range strings.Split(ui.Capitalize(message), "`") {
		if i%2 == 1 {
			parts = append(parts, ui.Code(part))
		} else {
			parts = append(parts, g.Text(part))
		}
	}
	return parts
}
