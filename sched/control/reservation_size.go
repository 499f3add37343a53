package control

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// canServeReservation reports whether a node works, or will once its pool has brought it up. n may be nil.
func canServeReservation(n *apiv1.Node) bool {
	isUpOrCanBe := n.GetState() == apiv1.NodeState_NODE_STATE_UP || pools.IsOff(n)
	return isUpOrCanBe && !n.Drain
}

// replace returns the changes of reservations that are to have a number of nodes and of which some do not work.
func (u *upkeep) replace(v *fsm.View, at time.Time) []*logv1.Command {
	var commands []*logv1.Command
	var lacking []string
	seen := map[uint32]bool{}
	for e := range v.Entries(state.EntryReservation) {
		r := e.GetReservation()
		if r.NodeCount == 0 || r.StaticNodes || r.Maintenance || !at.Before(r.EndTime.AsTime()) {
			continue
		}
		lost := 0
		for _, number := range r.Nodes {
			if canServeReservation(v.Node(number)) {
				continue
			}
			seen[number] = true
			if u.failed[number].IsZero() {
				u.failed[number] = at
			}
			if at.Sub(u.failed[number]) >= replaceNodeAfter {
				lost++
			}
		}
		if lost == 0 {
			continue
		}
		if at.Sub(u.tried[r.Name]) >= replaceNodeAfter {
			u.tried[r.Name] = at
			if nodes, refusal := fsm.ChooseNodes(v, r); refusal == nil && len(nodes) > 0 {
				commands = append(commands, givingNodes(e, nodes))
				continue
			}
		}
		lacking = append(lacking, fmt.Sprintf("%s lacks %d of %d nodes", r.Name, lost, r.NodeCount))
	}
	for number := range u.failed {
		if !seen[number] {
			delete(u.failed, number)
		}
	}
	sentence := ""
	if len(lacking) > 0 {
		slices.Sort(lacking)
		sentence = fmt.Sprintf("reserved nodes failed, and no replacements are free: %s", strings.Join(lacking[:min(namedNodes, len(lacking))], ", "))
	}
	u.r.alarm("reservations", sentence)
	return commands
}
