package nodeindex

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// maxGroupNodes keeps a group small enough to be drawn with its nodes' names.
	maxGroupNodes = 128
	// maxPlaces bounds an answer where nearly every node has its own block or switch: the map then groups more coarsely.
	maxPlaces = 1500
)

// member is what rarely changes about a node.
type member struct {
	number     uint32
	name       string
	place      fabric.Place
	partitions []string
}

// group is one NodeGroup without its statuses.
type group struct {
	groupKey
	nodeList string
	// members are indexes into layout.members.
	members []int
}

// groupKey is what the nodes of a group share.
type groupKey struct {
	place      fabric.Place
	partitions []string
}

type layout struct {
	// specsAt and configuredAt are the revisions from which the layout was built.
	specsAt      state.Rev
	configuredAt *apiv1.Revision
	// members are in natural order of their names.
	members    []member
	byName     map[string]int
	groups     []group
	partitions []string
	// areas has the members of each block and switch.
	areas map[string][]int
}

func newLayout(view *fsm.View) *layout {
	l := &layout{byName: make(map[string]int, view.NodeCount()), areas: map[string][]int{}}
	l.specsAt, l.configuredAt = view.NodeSpecsChanged(), view.ConfigurationRevision()
	for node := range view.Nodes() {
		l.members = append(l.members, member{number: node.Number, name: node.Spec.GetName(), place: view.Place(node.Spec)})
	}
	slices.SortFunc(l.members, func(a, b member) int { return notation.Compare(a.name, b.name) })
	for _, partition := range view.Configuration().GetPartitions() {
		l.addPartition(view, partition.Name)
	}
	for i, m := range l.members {
		l.byName[m.name] = i
		for _, name := range m.place.Switches {
			l.areas[name] = append(l.areas[name], i)
		}
		if m.place.Block != "" {
			l.areas[m.place.Block] = append(l.areas[m.place.Block], i)
		}
	}
	for _, coarsen := range []func(fabric.Place) fabric.Place{keepPlace, dropBlock, dropPlace} {
		l.groups = l.groupMembers(coarsen)
		if len(l.groups) <= maxPlaces {
			break
		}
	}
	return l
}

func keepPlace(place fabric.Place) fabric.Place { return place }
func dropBlock(place fabric.Place) fabric.Place { return fabric.Place{Switches: place.Switches} }
func dropPlace(fabric.Place) fabric.Place       { return fabric.Place{} }

func (l *layout) addPartition(view *fsm.View, name string) {
	l.partitions = append(l.partitions, name)
	nodes := view.PartitionNodes(name)
	for i := range l.members {
		if nodes.Has(l.members[i].number) {
			l.members[i].partitions = append(l.members[i].partitions, name)
		}
	}
}

// fits reports whether a view has the same nodes at the same places and in the same partitions.
func (l *layout) fits(view *fsm.View) bool {
	return l.specsAt == view.NodeSpecsChanged() &&
		len(l.members) == view.NodeCount() &&
		records.CompareRevisions(l.configuredAt, view.ConfigurationRevision()) == 0
}

func (l *layout) groupMembers(coarsen func(fabric.Place) fabric.Place) []group {
	keys := make([]groupKey, len(l.members))
	order := make([]int, len(l.members))
	for i, m := range l.members {
		order[i] = i
		keys[i].place = coarsen(m.place)
		if keys[i].place.Equal(fabric.Place{}) {
			keys[i].partitions = m.partitions
		}
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Or(compareKeys(keys[a], keys[b]), cmp.Compare(a, b)) })

	var groups []group
	for _, i := range order {
		last := len(groups) - 1
		if last < 0 || len(groups[last].members) == maxGroupNodes || compareKeys(groups[last].groupKey, keys[i]) != 0 {
			groups = append(groups, group{groupKey: keys[i]})
			last++
		}
		groups[last].members = append(groups[last].members, i)
	}
	for g := range groups {
		names := make([]string, len(groups[g].members))
		for k, i := range groups[g].members {
			names[k] = l.members[i].name
		}
		groups[g].nodeList = notation.Fold(names)
	}
	return groups
}

func compareKeys(a, b groupKey) int {
	return cmp.Or(fabric.Compare(a.place, b.place), slices.Compare(a.partitions, b.partitions))
}
