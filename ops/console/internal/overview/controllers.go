package overview

import (
	"cmp"
	"fmt"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func nameOf(member *apiv1.Member) string { return cmp.Or(member.Name, member.Id) }

func (o *overview) renderControllers() g.Node {
	var newest uint64
	for _, member := range o.cluster.Members {
		newest = max(newest, member.AppliedIndex)
	}
	rows := g.Map(o.cluster.Members, func(member *apiv1.Member) g.Node {
		lag := ui.None
		if member.AppliedIndex > 0 {
			lag = ui.Number(newest - member.AppliedIndex)
		}
		health := ui.Badge(ui.Good, "Healthy")
		if o.isListed(apiv1.AttentionItem_KIND_CONTROLLER, nameOf(member)) {
			health = ui.Badge(ui.Bad, "Needs attention")
		}
		return h.Tr(h.ID("controller-"+member.Id),
			h.Td(g.Text(nameOf(member)), g.If(member.Id == o.cluster.AnsweredBy, ui.Muted(" serves this page"))),
			h.Td(renderRole(member)), h.Td(health), ui.TextCell(member.ApiAddress), ui.TextCell(cmp.Or(member.Version, ui.None)), ui.NumberCell(lag))
	})
	columns := []ui.Column{{Label: "Name"}, {Label: "Role"}, {Label: "Health"}, {Label: "Address"}, {Label: "Version"}, {Label: "Lag in log entries", Numeric: true}}
	upgrade := fmt.Sprintf("None in progress; feature level %d", o.cluster.Level)
	if o.isListed(apiv1.AttentionItem_KIND_UPGRADE, "") {
		upgrade = fmt.Sprintf("Unfinished; feature level %d", o.cluster.Level)
	}
	return ui.Section("Controllers", h.ID("controllers"), ui.Table(columns, rows), ui.Facts(ui.Fact("Upgrade", g.Text(upgrade)), o.renderLastBackup()))
}

func renderRole(member *apiv1.Member) g.Node {
	switch {
	case member.Leader:
		return h.Strong(g.Text("Leader"))
	case member.Voter:
		return g.Text("Follower")
	}
	return g.Text("Learner")
}

func (o *overview) renderLastBackup() g.Node {
	if o.backups == nil {
		return nil
	}
	last := o.backups.Last
	if last == nil {
		return ui.Fact("Last backup", g.Text("None; see "), ui.Code("muster backup --help"))
	}
	return ui.Fact("Last backup", o.clock.Ago(last.Time), ui.Muted(" to "+last.Location))
}
