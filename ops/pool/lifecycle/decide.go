package lifecycle

import (
	"strings"
	"time"
	"unicode"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/textfmt"
)

// maxMessageBytes keeps a provider's text short enough for the reason of a pending job.
const maxMessageBytes = 400

// decision is one run of Decide.
type decision struct {
	Pool
	now    time.Time
	plan   Plan
	listed map[provider.Machine]provider.Status
}

// Decide returns what the leader should do for the pool at the time now.
func Decide(pool Pool, now time.Time) Plan {
	d := &decision{Pool: pool, now: now, listed: map[provider.Machine]provider.Status{}}
	for _, machine := range pool.Machines {
		d.listed[machine.Machine] = machine.Status
	}
	d.followHosts()
	for _, gang := range groupBy(d.nodesIn(pools.Starting), func(n Node) uint64 { return n.Power.GetRequest() }) {
		d.decideStart(gang)
	}
	d.decideStops(d.nodesIn(pools.Stopping))
	d.releaseLostMachines()
	d.decideStrays()
	return d.plan
}

// hasCome reports whether a time has come. If not, the plan wakes then.
func (d *decision) hasCome(at time.Time) bool {
	if !d.now.Before(at) {
		return true
	}
	if d.plan.Wake.IsZero() || at.Before(d.plan.Wake) {
		d.plan.Wake = at
	}
	return false
}

func (d *decision) nodesIn(state apiv1.PowerState) []Node {
	var kept []Node
	for _, node := range d.Nodes {
		if node.Power.GetState() == state {
			kept = append(kept, node)
		}
	}
	return kept
}

// groupBy returns the groups in the order of their first nodes.
func groupBy[K comparable](nodes []Node, keyOf func(Node) K) [][]Node {
	var groups [][]Node
	positions := map[K]int{}
	for _, node := range nodes {
		position, exists := positions[keyOf(node)]
		if !exists {
			position = len(groups)
			positions[keyOf(node)] = position
			groups = append(groups, nil)
		}
		groups[position] = append(groups[position], node)
	}
	return groups
}

func hostList(nodes []Node) string {
	names := make([]string, len(nodes))
	for i, node := range nodes {
		names[i] = node.Name
	}
	return foldNames(names)
}

func foldNames(names []string) string {
	notation.Sort(names)
	return notation.Fold(names)
}

// shorten makes a provider's text one bounded line of valid UTF-8 without control characters.
func shorten(message string) string {
	message = textfmt.Truncate(message, maxMessageBytes, "...")
	isSeparator := func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }
	return strings.Join(strings.FieldsFunc(message, isSeparator), " ")
}
