package nodemap

import (
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
)

// symbol is how a node is drawn in a cell of 10 by 10 units.
type symbol struct {
	id, label string
	tone      ui.Tone
	// shape is an SVG path, filled by the even-odd rule.
	shape string
}

const (
	square = "M1 1h8v8H1z"
	frame  = square + "M2 2h6v6H2z"
	// corners is the outline of a place without a machine.
	corners = "M1 1h2v1H2v1H1zM7 1h2v2H8V2H7zM1 7h1v1h1v1H1zM8 7h1v2H7V8h1z"
)

// statusSymbols is indexed by NodeStatus. The ids are also the values of the URL's parameter "state".
var statusSymbols = []symbol{
	{"other", "Filtered out", ui.Neutral, "M4 4h2v2H4z"},
	{"down", "Down", ui.Bad, "M2 0l3 3 3-3 2 2-3 3 3 3-2 2-3-3-3 3-2-2 3-3-3-3z"},
	{"not-responding", "Not responding", ui.Bad, "M0 5a5 5 0 1 0 10 0a5 5 0 1 0-10 0M3 5a2 2 0 1 0 4 0a2 2 0 1 0-4 0"},
	{"drained", "Drained", ui.Special, "M5 0l5 5-5 5-5-5z"},
	{"draining", "Draining", ui.Special, "M0 1h10L5 10z"},
	{"degraded", "Degraded", ui.Warning, "M5 0l5 9H0z"},
	{"rebooting", "Rebooting", ui.Warning, "M0 3h10v4H0z"},
	{"allocated", "Allocated", ui.Busy, square},
	{"mixed", "Mixed", ui.Busy, square + "M2 2h6v3H2z"},
	{"idle", "Idle", ui.Neutral, frame},
	{"powering-up", "Powering up", ui.Good, corners + "M5 3l2 4H3z"},
	{"powering-down", "Powering down", ui.Special, corners + "M2 3h6L5 8z"},
	{"powered-down", "Powered down", ui.Neutral, corners},
	{"maintenance", "Maintenance", ui.Special, frame + "M3 4h4v2H3z"},
	{"reserved", "Reserved", ui.Special, frame + "M4 3h2v4H4z"},
}

var useSymbols = []symbol{
	statusSymbols[0],
	{"use-out", "Out of service", ui.Bad, statusSymbols[queryv1.NodeStatus_NODE_STATUS_DOWN].shape},
	{"use-none", "0%", ui.Neutral, frame},
	{"use-low", "Up to 50%", ui.Busy, square + "M2 2h6v5H2z"},
	{"use-high", "Over 50%", ui.Busy, square + "M2 2h6v2H2z"},
	{"use-full", "100%", ui.Busy, square},
	{"use-off", "Not powered", ui.Neutral, corners},
}

// useOff is the index in useSymbols for the nodes of pools that are not up.
const useOff = 6

// palette is one way to colour the map.
type palette struct {
	symbols []symbol
	// choose returns an index into symbols; 0 for a node that is filtered out.
	choose func(status queryv1.NodeStatus, usePercent uint32) int
	// framesGroups marks the groups that need attention. It needs a legend that explains the tones of the statuses.
	framesGroups bool
}

var (
	byStatus = palette{symbols: statusSymbols, choose: func(status queryv1.NodeStatus, _ uint32) int { return int(status) }, framesGroups: true}
	byUse    = palette{symbols: useSymbols, choose: chooseUseSymbol}
)

func chooseUseSymbol(status queryv1.NodeStatus, usePercent uint32) int {
	takesJobs := status == queryv1.NodeStatus_NODE_STATUS_DEGRADED || status >= queryv1.NodeStatus_NODE_STATUS_ALLOCATED
	switch {
	case status == queryv1.NodeStatus_NODE_STATUS_UNSPECIFIED:
		return 0
	case status >= queryv1.NodeStatus_NODE_STATUS_POWERING_UP && status <= queryv1.NodeStatus_NODE_STATUS_POWERED_DOWN:
		return useOff
	case !takesJobs && status != queryv1.NodeStatus_NODE_STATUS_DRAINING:
		return 1
	case usePercent == 0:
		return 2
	case usePercent <= 50:
		return 3
	case usePercent < 100:
		return 4
	}
	return 5
}

func (s symbol) path() g.Node {
	return g.El("path", h.Class("node-shape "+s.tone.Class()), g.Attr("d", s.shape))
}

func (s symbol) icon() g.Node {
	return h.SVG(h.Class("node-icon"), g.Attr("viewBox", "0 0 10 10"), h.Aria("hidden", "true"), s.path())
}

// definePatterns lets a path of any number of cells be filled with a symbol.
func (p palette) definePatterns() g.Node {
	return h.SVG(h.Class("node-patterns"), h.Aria("hidden", "true"), g.Map(p.symbols, func(s symbol) g.Node {
		return g.El("pattern", h.ID("symbol-"+s.id), h.Width("10"), h.Height("10"), g.Attr("patternUnits", "userSpaceOnUse"), s.path())
	}))
}

func renderStatus(status queryv1.NodeStatus) g.Node {
	s := statusSymbols[status]
	return h.Span(h.Class("node-status "+s.tone.Class()), s.icon(), g.Text(s.label))
}

func joinOrNone(words []string, separator string) string {
	if len(words) == 0 {
		return ui.None
	}
	return strings.Join(words, separator)
}
