package nodemap

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// maxNamedNodes is the largest map that has a link for each node. A group is never larger.
	maxNamedNodes = 128
	// maxTabStops bounds the groups, and the switches, that Tab visits. The filter reaches all of them by name.
	maxTabStops = 64
	// denseNodes is the size from which cells are drawn smaller.
	denseNodes = 1000
)

// nodeMap draws one answer.
type nodeMap struct {
	*queryv1.GetNodeMapResponse
	palette palette
	query   url.Values
}

// section is the groups below one switch, or of the same partitions.
type section struct {
	title, switchName string
	groups            []*queryv1.NodeGroup
}

func (m nodeMap) render() g.Node {
	return h.Div(h.ID("node-map"), h.Class("node-map"), m.palette.definePatterns(), g.Map(splitSections(m.Groups), m.renderSection))
}

// splitSections uses the lowest level of switches that gives at most maxTabStops sections.
func splitSections(groups []*queryv1.NodeGroup) []section {
	depth := 0
	for _, group := range groups {
		depth = max(depth, len(group.Switches))
	}
	for ; ; depth-- {
		var sections []section
		for _, group := range groups {
			next := section{}
			if path := group.Switches[:min(depth, len(group.Switches))]; len(path) > 0 {
				next.title, next.switchName = strings.Join(path, " › "), path[len(path)-1]
			} else if len(group.Partitions) > 0 {
				next.title = "Partition " + strings.Join(group.Partitions, ", ")
			}
			if len(sections) == 0 || sections[len(sections)-1].title != next.title {
				sections = append(sections, next)
			}
			last := &sections[len(sections)-1]
			last.groups = append(last.groups, group)
		}
		if len(sections) <= maxTabStops || depth == 0 {
			return sections
		}
	}
}

func (m nodeMap) linkTo(nodes string) string {
	return ui.WithQuery(ui.NodesPath, m.query, "nodes", nodes, "page", "")
}

func (m nodeMap) renderSection(s section) g.Node {
	title := g.Text(s.title)
	if s.switchName != "" {
		title = ui.Link(m.linkTo(s.switchName), s.title)
	}
	renderGroup := m.renderCells
	if m.Matched <= maxNamedNodes {
		renderGroup = m.renderNames
	}
	return h.Div(h.Class("node-section"), g.If(s.title != "", h.H3(title)), h.Div(h.Class("node-groups"), g.Map(s.groups, renderGroup)))
}

// renderNames draws each matching node of a group as a link.
func (m nodeMap) renderNames(group *queryv1.NodeGroup) g.Node {
	names, err := notation.Expand(group.NodeList)
	if err != nil || len(names) != len(group.Statuses) {
		return m.renderCells(group)
	}
	var links g.Group
	for i, status := range group.Statuses {
		if status == queryv1.NodeStatus_NODE_STATUS_UNSPECIFIED {
			continue
		}
		s := m.palette.symbols[m.palette.choose(status, group.UsePercent[i])]
		links = append(links, h.A(h.Class("node-tile "+s.tone.Class()), h.Href(ui.NodeURL(names[i])),
			h.Strong(g.Text(names[i])), h.Span(s.icon(), g.Text(s.label))))
	}
	return h.Div(h.Class("node-group"), g.If(group.Block != "", ui.Link(m.linkTo(group.Block), "Block "+group.Block)),
		h.Div(h.Class("node-tiles"), links))
}

// renderCells draws a group as one link, with one path for each symbol.
func (m nodeMap) renderCells(group *queryv1.NodeGroup) g.Node {
	cells := make([]int, len(group.Statuses))
	for i, status := range group.Statuses {
		cells[i] = m.palette.choose(status, group.UsePercent[i])
	}
	columns := countColumns(len(cells))
	rows := (len(cells) + columns - 1) / columns
	var paths g.Group
	var counts []string
	for index, s := range m.palette.symbols {
		if !slices.Contains(cells, index) {
			continue
		}
		outline, count := outlineCells(cells, index, columns)
		paths = append(paths, g.El("path", g.Attr("fill", "url(#symbol-"+s.id+")"), g.Attr("d", outline)))
		counts = append(counts, s.label+": "+strconv.Itoa(count))
	}
	pixels := 14
	if m.Matched >= denseNodes {
		pixels = 10
	}
	class := "node-cells"
	if m.palette.framesGroups {
		class = classifyGroup(group)
	}
	name := cmp.Or(group.Block, group.NodeList)
	return h.A(h.Class(class), h.Href(m.linkTo(group.NodeList)), h.Title(name+". "+strings.Join(counts, ", ")),
		g.If(len(m.Groups) > maxTabStops, h.TabIndex("-1")), h.Span(g.Text(name)),
		h.SVG(h.Width(strconv.Itoa(columns*pixels)), h.Height(strconv.Itoa(rows*pixels)),
			g.Attr("viewBox", fmt.Sprintf("0 0 %d %d", columns*10, rows*10)), paths))
}

// classifyGroup gives a group the tone of its most urgent node, so that one cell among thousands is found.
func classifyGroup(group *queryv1.NodeGroup) string {
	worst := queryv1.NodeStatus_NODE_STATUS_IDLE
	for _, status := range group.Statuses {
		if status != queryv1.NodeStatus_NODE_STATUS_UNSPECIFIED {
			worst = min(worst, status)
		}
	}
	if nodestatus.IsHealthy(worst) {
		return "node-cells"
	}
	return "node-cells node-attention " + statusSymbols[worst].tone.Class()
}

func countColumns(cells int) int {
	switch {
	case cells > 72:
		return 16
	case cells%6 == 0 && cells%8 != 0:
		return 6
	}
	return 8
}

// outlineCells returns an SVG path that covers the cells with one value, as one rectangle for each run in a row, and their number.
func outlineCells(cells []int, value, columns int) (string, int) {
	var path []byte
	count := 0
	for start := 0; start < len(cells); start++ {
		if cells[start] != value {
			continue
		}
		end := start + 1
		for end < len(cells) && end%columns != 0 && cells[end] == value {
			end++
		}
		width := (end - start) * 10
		path = fmt.Appendf(path, "M%d %dh%dv10h-%dz", start%columns*10, start/columns*10, width, width)
		count += end - start
		start = end - 1
	}
	return string(path), count
}

// renderStatusLegend links each status to its nodes.
func (m nodeMap) renderStatusLegend() g.Node {
	return h.Ul(h.ID("node-legend"), h.Class("legend"), g.Map(m.Counts, func(count *queryv1.NodeStatusCount) g.Node {
		s := statusSymbols[count.Status]
		return h.Li(h.A(h.Href(ui.WithQuery(ui.NodesPath, m.query, "state", s.id, "page", "")),
			s.icon(), g.Text(s.label+" "), h.Strong(g.Text(ui.Number(count.Nodes)))))
	}))
}

func (m nodeMap) renderUseLegend() g.Node {
	counts := make([]int, len(useSymbols))
	for _, group := range m.Groups {
		for i, status := range group.Statuses {
			counts[chooseUseSymbol(status, group.UsePercent[i])]++
		}
	}
	items := g.Group{h.Li(g.Text("Allocated GPUs, or CPUs on nodes without GPUs:"))}
	for i := 1; i < len(useSymbols); i++ {
		if i == useOff && counts[i] == 0 {
			continue
		}
		items = append(items, h.Li(useSymbols[i].icon(), g.Text(useSymbols[i].label+" "), h.Strong(g.Text(ui.Number(counts[i])))))
	}
	return h.Ul(h.ID("node-legend"), h.Class("legend"), items)
}
