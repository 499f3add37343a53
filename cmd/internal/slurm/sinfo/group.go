package sinfo

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// group is a row: nodes of a partition that are shown together.
type group struct {
	cluster     string
	partition   *apiv1.Partition
	index       int // position of the partition in the configuration
	nodes       []*apiv1.Node
	state       record.NodeState // of the first node
	reservation string           // in force on the first node
	members     []*apiv1.Node    // of the whole partition
	loads       map[uint32]*apiv1.NodeLoad
	settings    *apiv1.Settings
	times       value.TimeFormat
}

// role is what a column does to the grouping.
type role int

const (
	sums     role = iota // counts over the nodes of a row: never tells nodes apart
	tells                // tells nodes apart
	measures             // tells nodes apart only with --exact
	ofPart               // tells partitions apart
)

// measure writes the smallest value of a row, with "+" if some node has more.
func measure(g *group, value func(*apiv1.Node) uint64) string {
	if len(g.nodes) == 0 {
		return "0"
	}
	low, high := value(g.nodes[0]), value(g.nodes[0])
	for _, n := range g.nodes[1:] {
		low, high = min(low, value(n)), max(high, value(n))
	}
	text := strconv.FormatUint(low, 10)
	if high > low {
		text += "+"
	}
	return text
}

// grouping says how nodes become rows.
type grouping struct {
	parts  bool // partitions are told apart
	keys   []func(*group) string
	single bool // a row for each node
}

// gather makes the rows from what passes keep.
func (how grouping) gather(list *fetch.Nodes, settings *apiv1.Settings, cluster string, partitions []string,
	keep func(*apiv1.Node, record.NodeState) bool) []*group {
	var groups []*group
	found := map[string]*group{}
	type membership struct {
		key  string
		node *apiv1.Node
	}
	isAdded := map[membership]bool{} // A node of two partitions counts once in a row that spans both.
	for i, p := range list.Partitions {
		if partitions != nil && !slices.Contains(partitions, p.GetName()) {
			continue
		}
		members := record.Members(p, list.Nodes)
		add := func(g *group, key string) {
			if how.parts {
				key = p.GetName() + "\x00" + key
			} else if isAdded[membership{key, g.nodes[0]}] {
				return
			} else {
				isAdded[membership{key, g.nodes[0]}] = true
			}
			if have := found[key]; have != nil {
				have.nodes = append(have.nodes, g.nodes[0])
				return
			}
			found[key] = g
			groups = append(groups, g)
		}
		for _, n := range members {
			state := list.State(n)
			if !keep(n, state) {
				continue
			}
			g := &group{cluster: cluster, partition: p, index: i, nodes: []*apiv1.Node{n}, state: state, members: members,
				settings: settings, loads: list.Loads, reservation: list.Reserved[n.GetNumber()].GetName()}
			key := ""
			for _, of := range how.keys {
				key += of(g) + "\x00"
			}
			if how.single {
				key += n.GetSpec().GetName()
			}
			add(g, key)
		}
		if len(members) == 0 && keep(nil, record.NodeState{}) && how.parts {
			groups = append(groups, &group{cluster: cluster, partition: p, index: i, settings: settings})
		}
	}
	return groups
}

// order sorts rows by letters; rows that are equal stay in order of partition and node.
func order(groups []*group, text string) {
	byName := !strings.Contains(text, "#")
	keys, _ := format.SortKeys(text, isLetter) // parse has checked the text
	format.Sort(groups, keys, func(letter byte) func(a, b *group) int {
		switch letter {
		case 'P', 'R':
			if byName {
				return func(a, b *group) int { return strings.Compare(a.partition.GetName(), b.partition.GetName()) }
			}
			return func(a, b *group) int { return a.index - b.index }
		case 't', 'T':
			return func(a, b *group) int { return a.state.Weight() - b.state.Weight() }
		case 'l':
			return func(a, b *group) int { return longer(a.partition.GetMaxTimeS(), b.partition.GetMaxTimeS()) }
		case 'L':
			return func(a, b *group) int { return longer(a.partition.GetDefaultTimeS(), b.partition.GetDefaultTimeS()) }
		case 'O':
			return func(a, b *group) int { return cmp.Compare(lowestLoad(a), lowestLoad(b)) }
		case 'e':
			return func(a, b *group) int { return cmp.Compare(lowestFreeMemory(a), lowestFreeMemory(b)) }
		case 'N', 'n':
			name := first(hostName)
			return func(a, b *group) int { return notation.Compare(name(a), name(b)) }
		}
		column := letters[letter]
		return func(a, b *group) int { return natural(column.Value(a), column.Value(b)) }
	})
}

func isLetter(letter byte) bool { return letters[letter].Value != nil }

// longer compares limits of which 0 is none.
func longer(a, b uint32) int {
	return cmp.Compare(cmp.Or(a, value.Unlimited), cmp.Or(b, value.Unlimited))
}

// natural compares numbers as numbers and everything else as text.
func natural(a, b string) int {
	x, err1 := strconv.ParseInt(strings.TrimSuffix(a, "+"), 10, 64)
	y, err2 := strconv.ParseInt(strings.TrimSuffix(b, "+"), 10, 64)
	if err1 == nil && err2 == nil {
		return cmp.Compare(x, y)
	}
	return strings.Compare(a, b)
}
