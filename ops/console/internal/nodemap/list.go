package nodemap

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	pageRows = 50
	// maxRowJobs keeps a row on one line; the node's page has all its jobs.
	maxRowJobs = 3
	// attentionState is the value of "state" for all nodes that are not healthy.
	attentionState = "attention"
)

func parseFilters(r *page.Request) (*queryv1.GetNodeMapRequest, error) {
	query := r.Query()
	request := &queryv1.GetNodeMapRequest{Nodes: strings.TrimSpace(query.Get("nodes")), Partition: query.Get("partition"), Limit: pageRows}
	if state := query.Get("state"); state != "" {
		for status := queryv1.NodeStatus_NODE_STATUS_DOWN; int(status) < len(statusSymbols); status++ {
			if state == statusSymbols[status].id || (state == attentionState && !nodestatus.IsHealthy(status)) {
				request.Statuses = append(request.Statuses, status)
			}
		}
		if len(request.Statuses) == 0 {
			return nil, page.BadRequest(fmt.Sprintf("%q is not a node state; choose one on the page of nodes", state))
		}
	}
	if text := strings.TrimSpace(query.Get("job")); text != "" {
		var err error
		if request.JobId, _, err = r.FindJob(text); page.IsNotFound(err) {
			return nil, page.BadRequest(errdetail.Sentence(err))
		} else if err != nil {
			return nil, err
		}
	}
	if text := query.Get("page"); text != "" {
		number, err := strconv.ParseUint(text, 10, 16)
		if err != nil || number == 0 {
			return nil, page.BadRequest(fmt.Sprintf("%q is not a page number; the first is 1", text))
		}
		request.Offset = uint32(number-1) * pageRows
	}
	return request, nil
}

func showNodes(r *page.Request) (page.Response, error) {
	query := r.Query()
	request, err := parseFilters(r)
	if err != nil {
		return page.Response{}, err
	}
	answer, err := queryv1connect.NewNodeMapServiceClient(r.API).GetNodeMap(r.Context(), request)
	if err != nil {
		return page.Response{}, err
	}
	if answer.Total == 0 {
		empty := ui.Empty("No node has joined yet", g.Text("Run "), ui.Code("muster join"), g.Text(" on a machine to add it."))
		return page.Response{Title: "Nodes", Body: g.Group{ui.Heading("Nodes"), empty}}, nil
	}
	size := ui.Count(answer.Total, "node")
	if answer.Matched != answer.Total {
		size = ui.Number(answer.Matched) + " of " + size
	}
	// The changes act on all of a host list, so they are offered only if no other filter hides a part of it.
	isHostList := request.Nodes != "" && request.Partition == "" && request.JobId == 0 && len(request.Statuses) == 0
	body := g.Group{
		ui.Heading("Nodes", ui.Muted(size), g.If(isHostList && answer.Matched > 0, renderActions(r, request.Nodes, true))),
		renderAttention(query, answer.Counts),
		renderFilters(query, answer.Partitions),
	}
	if answer.Matched == 0 {
		body = append(body, ui.Empty("No node matches these filters", ui.Link(ui.NodesPath, "Show all nodes")))
	} else {
		body = append(body, renderMapCard(query, answer), renderTable(r, answer.Nodes), renderPager(query, request.Offset, answer))
	}
	return page.Response{Title: "Nodes", Body: body}, nil
}

func renderAttention(query url.Values, counts []*queryv1.NodeStatusCount) g.Node {
	var parts []string
	for _, count := range counts {
		if !nodestatus.IsHealthy(count.Status) {
			parts = append(parts, ui.Number(count.Nodes)+" "+strings.ToLower(statusSymbols[count.Status].label))
		}
	}
	if len(parts) == 0 || query.Get("state") != "" {
		return nil
	}
	return ui.Notice(ui.Warning, g.Text("Nodes that need attention: "+strings.Join(parts, ", ")+". "),
		ui.Link(ui.WithQuery(ui.NodesPath, query, "state", attentionState, "page", ""), "Show only these"))
}

func renderFilters(query url.Values, partitionNames []string) g.Node {
	states := []ui.Option{{Label: "Any"}, {Value: attentionState, Label: "Needs attention"}}
	for _, s := range statusSymbols[1:] {
		states = append(states, ui.Option{Value: s.id, Label: s.label})
	}
	partitions := []ui.Option{{Label: "Any"}}
	for _, name := range partitionNames {
		partitions = append(partitions, ui.Option{Value: name, Label: name})
	}
	return ui.Filters(ui.NodesPath,
		ui.TextField("Nodes, block or switch", "nodes", query.Get("nodes"), h.Placeholder("n[1-4]")),
		ui.SelectField("State", "state", query.Get("state"), states...),
		ui.SelectField("Partition", "partition", query.Get("partition"), partitions...),
		ui.TextField("Job", "job", query.Get("job")),
		g.If(query.Has("color"), ui.HiddenField("color", query.Get("color"))))
}

func renderMapCard(query url.Values, answer *queryv1.GetNodeMapResponse) g.Node {
	isByUse := query.Get("color") == "use"
	m := nodeMap{GetNodeMapResponse: answer, palette: byStatus, query: query}
	legend := m.renderStatusLegend()
	if isByUse {
		m.palette = byUse
		legend = m.renderUseLegend()
	}
	tabs := ui.Tabs("Colour of the map",
		ui.Tab{Label: "State", Href: ui.WithQuery(ui.NodesPath, query, "color", ""), Current: !isByUse},
		ui.Tab{Label: "Use", Href: ui.WithQuery(ui.NodesPath, query, "color", "use"), Current: isByUse})
	return h.Section(h.ID("node-map-card"), h.Class("card"), h.Aria("label", "Map"), h.Div(h.Class("node-key"), legend, tabs), m.render())
}

func renderTable(r *page.Request, nodes []*queryv1.NodeSummary) g.Node {
	columns := []ui.Column{{Label: "Node"}, {Label: "State"}, {Label: "Reason"},
		{Label: "Allocated GPUs", Numeric: true}, {Label: "Allocated CPUs", Numeric: true}, {Label: "Jobs"}, {Label: "Partitions"}, {Label: "Place"}}
	var rows []g.Node
	for _, node := range nodes {
		gpus := ui.None
		if node.Gpus > 0 {
			gpus = fmt.Sprintf("%d / %d", node.GpusAllocated, node.Gpus)
		}
		if node.GpusUnusable > 0 {
			gpus += fmt.Sprintf(", %d unusable", node.GpusUnusable)
		}
		rows = append(rows, h.Tr(h.ID("node-row-"+node.Name), h.Td(ui.NodeLink(node.Name)), h.Td(renderStatus(node.Status)),
			h.Td(h.Class("node-reason"), g.Text(node.Reason+" "), g.If(node.ReasonTime != nil, h.Span(h.Class("muted"), r.Clock.Ago(node.ReasonTime)))),
			ui.NumberCell(gpus), ui.NumberCell(fmt.Sprintf("%d / %d", node.CpusAllocated, node.Cpus)),
			h.Td(renderJobLinks(node.JobIds, node.PrivateJobs)), ui.TextCell(joinOrNone(node.Partitions, ", ")), ui.TextCell(describePlace(node))))
	}
	return ui.Table(columns, rows)
}

func describePlace(node *queryv1.NodeSummary) string {
	path := slices.Clone(node.GetSwitches())
	if block := node.GetBlock(); block != "" && !slices.Contains(path, block) {
		path = append(path, block)
	}
	return joinOrNone(path, " › ")
}

func renderJobLinks(ids []uint32, private uint32) g.Node {
	var links g.Group
	for i, id := range ids[:min(len(ids), maxRowJobs)] {
		links = append(links, g.If(i > 0, g.Text(", ")), ui.JobLink(id))
	}
	return append(links, g.If(len(ids) > maxRowJobs, ui.Muted(fmt.Sprintf(" and %d more", len(ids)-maxRowJobs))),
		g.If(private > 0, ui.Muted(fmt.Sprintf(" (%d private)", private))))
}

func renderPager(query url.Values, offset uint32, answer *queryv1.GetNodeMapResponse) g.Node {
	linkPage := func(number uint32) string { return ui.WithQuery(ui.NodesPath, query, "page", fmt.Sprint(number)) }
	if len(answer.Nodes) == 0 {
		return ui.Pager("This page is past the last node", linkPage((answer.Matched+pageRows-1)/pageRows), "")
	}
	end := offset + uint32(len(answer.Nodes))
	var previous, next string
	if offset > 0 {
		previous = linkPage(offset / pageRows)
	}
	if end < answer.Matched {
		next = linkPage(offset/pageRows + 2)
	}
	return ui.Pager(ui.Number(offset+1)+"–"+ui.Number(end)+" of "+ui.Number(answer.Matched), previous, next)
}
