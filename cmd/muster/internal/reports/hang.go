package reports

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// hang is what the nodes of a hung attempt showed; its JSON form is what `postmortem --json` prints.
type hang struct {
	LastProgress *time.Time      `json:"lastProgress,omitempty"`
	HighestStep  uint64          `json:"highestStep,omitempty"`
	Behind       []lateRank      `json:"behind,omitempty"`
	Lags         []collectiveLag `json:"collectiveLags,omitempty"`
	Groups       []stackGroup    `json:"stackGroups,omitempty"`
	NoStacks     string          `json:"noStacks,omitempty"`
	Unanswered   int             `json:"unansweredNodes,omitempty"`
}

type lateRank struct {
	Rank uint32    `json:"rank"`
	Node string    `json:"node"`
	Step uint64    `json:"step"`
	Time time.Time `json:"time"`
}

type collectiveLag struct {
	Rank uint32 `json:"rank"`
	Node string `json:"node"`
	// Collectives is 0 if the rank did not answer.
	Collectives uint64 `json:"collectives"`
}

type stackGroup struct {
	Nodes string `json:"nodes"`
	IsOdd bool   `json:"odd"`
	// Stacks is empty if the caller may not see them.
	Stacks []stack `json:"stacks,omitempty"`
}

type stack struct {
	Ranks     []int    `json:"ranks"`
	Processes uint32   `json:"processes"`
	Frames    []string `json:"frames"`
}

// describeHang returns nil unless there is a complete report. The odd groups come first.
func describeHang(report *apiv1.HangReport) *hang {
	if report == nil || report.Deadline != nil {
		return nil
	}
	h := &hang{LastProgress: instant(report.LastTime), HighestStep: report.HighestStep, NoStacks: report.NoStacksMessage, Unanswered: len(report.Unanswered)}
	for _, r := range report.Behind {
		h.Behind = append(h.Behind, lateRank{r.Rank, r.Node, r.Step, r.Time.AsTime()})
	}
	for _, lag := range report.Lags {
		h.Lags = append(h.Lags, collectiveLag{lag.Rank, lag.Node, lag.Collectives})
	}
	for _, wantsOdd := range []bool{true, false} {
		for _, g := range report.Groups {
			if g.IsOdd == wantsOdd {
				h.Groups = append(h.Groups, describeStackGroup(g))
			}
		}
	}
	return h
}

func describeStackGroup(g *apiv1.StackGroup) stackGroup {
	group := stackGroup{Nodes: g.NodeList, IsOdd: g.IsOdd}
	for _, s := range g.Stacks {
		one := stack{Processes: s.Processes, Frames: strings.Split(s.Frames, "\n")}
		for _, rank := range s.Ranks {
			one.Ranks = append(one.Ranks, int(rank))
		}
		group.Stacks = append(group.Stacks, one)
	}
	return group
}

func (h *hang) addFields(p *cli.Fields) {
	if h.LastProgress != nil {
		p.Add("  Last progress", "%s", describe.DateTime(*h.LastProgress))
	}
	for _, r := range h.Behind {
		p.Add("  Behind", "rank %d on %s: step %d of %d, reported at %s", r.Rank, r.Node, r.Step, h.HighestStep, describe.DateTime(r.Time))
	}
	for _, lag := range h.Lags {
		if lag.Collectives == 0 {
			p.Add("  NCCL", "rank %d on %s did not answer", lag.Rank, lag.Node)
		} else {
			p.Add("  NCCL", "rank %d on %s was behind in its collectives, by %d", lag.Rank, lag.Node, lag.Collectives)
		}
	}
	p.Add("  No stacks", "%s", notation.Printable(h.NoStacks))
	if h.Unanswered > 0 {
		p.Add("  No stacks", "%d nodes did not answer in time", h.Unanswered)
	}
}

func (h *hang) printStacks(w io.Writer) {
	for _, g := range h.Groups {
		title := "Stacks"
		if g.IsOdd {
			title = "Odd stacks"
		}
		if fmt.Fprintf(w, "  %s on %s:\n", title, g.Nodes); len(g.Stacks) == 0 {
			fmt.Fprintf(w, "    %s\n", notShown)
		}
		for _, s := range g.Stacks {
			fmt.Fprintf(w, "    rank %s", cmp.Or(notation.FoldIndexes(s.Ranks), "unknown"))
			if strings.ContainsAny(g.Nodes, "[,") {
				fmt.Fprint(w, ", and likewise on the other nodes")
			}
			fmt.Fprintln(w)
			for _, frame := range s.Frames {
				fmt.Fprintf(w, "      %s\n", notation.Printable(frame))
			}
		}
	}
}
