package overview

import (
	"cmp"
	"slices"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
)

const reasonPrefix = "WAIT_REASON_"

func totalOf(capacity *queryv1.Capacity) uint64 {
	return capacity.GetInUse() + capacity.GetIdle() + capacity.GetReserved() + capacity.GetUnavailable() + capacity.GetDown() + capacity.GetPoweredDown()
}

func (o *overview) countJobs(states ...apiv1.JobState) uint64 {
	var jobs uint64
	for _, count := range o.pending.Unfinished {
		if slices.Contains(states, count.State) {
			jobs += count.Jobs
		}
	}
	return jobs
}

// renderTiles shows GPUs, or CPUs on a cluster that has none.
func (o *overview) renderTiles() g.Node {
	unit, devices := "GPUs", o.summary.Gpus
	if totalOf(devices) == 0 {
		unit, devices = "CPUs", o.summary.Cpus
	}
	down := ui.Tile{Label: unit + " down", Value: ui.Number(devices.GetDown()), Href: ui.NodesPath}
	if devices.GetDown() > 0 {
		down.Tone = ui.Bad
	}
	if devices.GetUnavailable() > 0 {
		down.Note = ui.Number(devices.Unavailable) + " more unavailable"
	}
	inUse := ui.Tile{Label: unit + " in use", Value: ui.Number(devices.GetInUse()), Href: ui.NodesPath}
	if total := totalOf(devices); total > 0 {
		inUse.Note = ui.Percent(float64(devices.InUse), float64(total)) + " of " + ui.Number(total)
	}
	scope := ""
	if o.pending.Restricted {
		scope = "of those you may see"
	}
	running := o.countJobs(apiv1.JobState_JOB_STATE_CONFIGURING, apiv1.JobState_JOB_STATE_RUNNING)
	idle := ui.Tile{Label: unit + " idle", Value: ui.Number(devices.GetIdle()), Href: ui.NodesPath}
	var notes []string
	if devices.GetReserved() > 0 {
		notes = append(notes, ui.Number(devices.Reserved)+" more reserved")
	}
	if devices.GetPoweredDown() > 0 {
		notes = append(notes, ui.Number(devices.PoweredDown)+" more powered down")
	}
	idle.Note = strings.Join(notes, ", ")
	return ui.Tiles(inUse, idle, down,
		ui.Tile{Label: "Running jobs", Value: ui.Number(running), Note: scope, Href: ui.JobsPath + "?state=running"},
		ui.Tile{Label: "Pending jobs", Value: ui.Number(o.countJobs(apiv1.JobState_JOB_STATE_PENDING)), Note: scope, Href: ui.JobsPath + "?state=pending"})
}

func (o *overview) renderCapacity() g.Node {
	if totalOf(o.summary.Nodes) == 0 {
		return ui.Section("Capacity", ui.Empty("No nodes yet", g.Text("A node appears here when its agent has joined the cluster.")))
	}
	return ui.Section("Capacity", h.ID("capacity"),
		renderCapacityBar("GPU", o.summary.Gpus), renderCapacityBar("CPU", o.summary.Cpus), renderCapacityBar("node", o.summary.Nodes))
}

func renderCapacityBar(unit string, capacity *queryv1.Capacity) g.Node {
	if totalOf(capacity) == 0 {
		return nil
	}
	segment := func(label string, count uint64, tone ui.Tone) ui.Segment {
		return ui.Segment{Label: label, Value: float64(count), Text: ui.Number(count), Tone: tone}
	}
	segments := []ui.Segment{
		segment("In use", capacity.InUse, ui.Busy), segment("Idle", capacity.Idle, ui.Neutral),
		segment("Unavailable", capacity.Unavailable, ui.Warning), segment("Down", capacity.Down, ui.Bad),
	}
	if capacity.Reserved > 0 {
		segments = slices.Insert(segments, 2, segment("Reserved", capacity.Reserved, ui.Special))
	}
	// What is powered down is the empty rest of the bar.
	heading := h.H3(g.Text(ui.Count(totalOf(capacity), unit)), g.If(capacity.PoweredDown > 0, ui.Muted(", "+ui.Number(capacity.PoweredDown)+" powered down")))
	return h.Div(h.Class("capacity"), heading, ui.BarOf(float64(totalOf(capacity)), segments), ui.Legend(segments))
}

func (o *overview) renderQueue() g.Node {
	reasons := slices.SortedStableFunc(slices.Values(o.pending.Reasons), func(a, b *queryv1.JobReasonCount) int { return cmp.Compare(b.Jobs, a.Jobs) })
	if len(reasons) == 0 {
		return ui.Section("Queue by reason", h.ID("queue"), ui.Empty("No job is waiting", g.Text("Submit one with "), ui.Code("sbatch"), g.Text(".")))
	}
	rows := g.Map(reasons, func(count *queryv1.JobReasonCount) g.Node {
		key := strings.ToLower(strings.TrimPrefix(count.Reason.String(), reasonPrefix))
		name := ui.ReasonName(count.Reason)
		bar := ui.BarOf(float64(reasons[0].Jobs), []ui.Segment{{Label: name, Value: float64(count.Jobs), Text: ui.Count(count.Jobs, "job")}})
		return h.Tr(h.ID("reason-"+key), h.Td(ui.Link(ui.WithQuery(ui.JobsPath, nil, "state", "pending", "reason", key), name)),
			ui.NumberCell(ui.Number(count.Jobs)), h.Td(bar))
	})
	return ui.Section("Queue by reason", h.ID("queue"), ui.Table([]ui.Column{{Label: "Reason"}, {Label: "Jobs", Numeric: true}, {Label: "Relative size"}}, rows))
}
