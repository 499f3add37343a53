package desired

import (
	"slices"
	"sync"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// mostGangs bounds the gangs that are remembered: those that are being launched or ended at a time.
	mostGangs = 64
	// wideNodes is the number of nodes from which facts are remembered. The many small jobs then displace no wide one.
	wideNodes = 16
	// maxSearched is the longest list of nodes that is searched for each order.
	maxSearched = 256
)

// spot is a node's place in a placement.
type spot struct {
	index  int // among all nodes, in rank order
	group  *apiv1.NodeGroup
	within int // among the nodes of group
}

// gangFacts are what the orders of all nodes of a placement have in common.
type gangFacts struct {
	nodeList, cpusPerNode, tasksPerNode string // in Slurm's notation, in rank order
	tasks                               uint32 // of all nodes
	components                          []*nodev1.DesiredComponent
	spots                               map[uint32]spot
}

func newGang(view desiredView, placement *apiv1.Placement) *gangFacts {
	cpus, tasks, total := counts(placement)
	return &gangFacts{
		nodeList: notation.Fold(names(view, placement)), cpusPerNode: notation.FoldCounts(cpus),
		tasksPerNode: notation.FoldCounts(tasks), tasks: total, components: componentsOf(view, placement), spots: newStepLayout(placement).spots,
	}
}

// componentsOf says what each component of a heterogeneous job has; nil for other jobs. Groups are in the order of components.
func componentsOf(view desiredView, placement *apiv1.Placement) []*nodev1.DesiredComponent {
	groups := placement.GetGroups()
	if len(groups) == 0 || groups[len(groups)-1].Component == 0 {
		return nil
	}
	var all []*nodev1.DesiredComponent
	for from := 0; from < len(groups); {
		to := from
		for to < len(groups) && groups[to].Component == groups[from].Component {
			to++
		}
		one := &apiv1.Placement{Groups: groups[from:to]}
		cpus, tasks, total := counts(one)
		all = append(all, &nodev1.DesiredComponent{
			NodeList: notation.Fold(names(view, one)), CpusPerNode: notation.FoldCounts(cpus), TasksPerNode: notation.FoldCounts(tasks), NumTasks: total,
		})
		from = to
	}
	return all
}

// stepLayout is what the orders of all nodes of a step have in common.
type stepLayout struct {
	// spots has each node's first place. In a step of several parts (srun A : B) it may have others.
	spots map[uint32]spot
	// tasks are those of each node, in all parts.
	tasks []uint32
}

func newStepLayout(placement *apiv1.Placement) *stepLayout {
	layout := &stepLayout{spots: make(map[uint32]spot, records.CountNodes(placement))}
	for _, group := range placement.GetGroups() {
		for within, number := range group.Nodes {
			if first, isListed := layout.spots[number]; isListed {
				layout.tasks[first.index] += group.Tasks
				continue
			}
			layout.spots[number] = spot{index: len(layout.tasks), group: group, within: within}
			layout.tasks = append(layout.tasks, group.Tasks)
		}
	}
	return layout
}

// listID stands for the contents of a list in a view.
type listID struct {
	first  *uint32
	length int
}

func idOf(list []uint32) listID { return listID{&list[0], len(list)} }

// Gangs remembers gangs, because each node of one asks for its own order: without it, the answers to a gang of n nodes fold a list of n
// names n times. It is safe for concurrent use; nil remembers nothing.
//
// Invariant: a placement or a list is never changed once it is in a view, and a node's number keeps its name, so what is remembered of it
// stays true.
type Gangs struct {
	known  memo[*apiv1.Placement, *gangFacts]
	steps  memo[*apiv1.Placement, *stepLayout]
	sets   memo[listID, []uint64]
	counts memo[listID, string]
	keys   memo[string, string]
	roles  memo[*apiv1.Attempt, *roleFacts]
}

// NewGangs returns an empty cache.
func NewGangs() *Gangs { return &Gangs{} }

// of returns the gang of a placement of the view.
func (g *Gangs) of(view desiredView, placement *apiv1.Placement) *gangFacts {
	if g == nil || !isWide(placement) {
		return newGang(view, placement)
	}
	return g.known.findOrMake(placement, func() *gangFacts { return newGang(view, placement) })
}

// layoutOf returns the layout of a step of the view.
func (g *Gangs) layoutOf(step *apiv1.Step) *stepLayout {
	if g == nil || !isWide(step.Placement) {
		return newStepLayout(step.Placement)
	}
	return g.steps.findOrMake(step.Placement, func() *stepLayout { return newStepLayout(step.Placement) })
}

func isWide(placement *apiv1.Placement) bool {
	return len(placement.GetGroups()) >= wideNodes || records.CountNodes(placement) >= wideNodes
}

// contains reports whether a list of the view has a node.
func (g *Gangs) contains(nodes []uint32, node uint32) bool {
	if g == nil || len(nodes) <= maxSearched {
		return slices.Contains(nodes, node)
	}
	set := g.sets.findOrMake(idOf(nodes), func() []uint64 {
		set := make([]uint64, slices.Max(nodes)/64+1)
		for _, n := range nodes {
			set[n/64] |= 1 << (n % 64)
		}
		return set
	})
	return int(node/64) < len(set) && set[node/64]&(1<<(node%64)) != 0
}

// memo remembers up to mostGangs values. The zero value is empty.
type memo[K comparable, V any] struct {
	mu     sync.Mutex
	values map[K]V
}

func (m *memo[K, V]) findOrMake(key K, build func() V) V {
	m.mu.Lock()
	defer m.mu.Unlock() // also while it is made: the others that ask would make the same
	if found, isKnown := m.values[key]; isKnown {
		return found
	}
	if m.values == nil || len(m.values) >= mostGangs {
		m.values = map[K]V{}
	}
	m.values[key] = build()
	return m.values[key]
}
