package desired

import (
	"sync"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// mostGangs bounds the gangs that are remembered: those that are being launched or ended at a time.
const mostGangs = 64

// gangFacts are what the orders of all nodes of a placement have in common.
type gangFacts struct {
	nodeList, cpusPerNode, tasksPerNode string // in Slurm's notation, in rank order
	tasks                               uint32 // of all nodes
	components                          []*nodev1.DesiredComponent
}

func newGang(view desiredView, placement *apiv1.Placement) *gangFacts {
	cpus, tasks, total := counts(placement)
	return &gangFacts{
		nodeList: notation.Fold(names(view, placement)), cpusPerNode: notation.FoldCounts(cpus),
		tasksPerNode: notation.FoldCounts(tasks), tasks: total, components: componentsOf(view, placement),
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
	// index has each node's index among those of the step.
	index map[uint32]uint32
	// tasks are those of each node. In a step of several parts (srun A : B) a node has the tasks of all parts.
	tasks []uint32
}

func newStepLayout(placement *apiv1.Placement) *stepLayout {
	layout := &stepLayout{index: map[uint32]uint32{}}
	for _, group := range placement.GetGroups() {
		for _, number := range group.Nodes {
			if _, isListed := layout.index[number]; !isListed {
				layout.index[number] = uint32(len(layout.tasks))
				layout.tasks = append(layout.tasks, 0)
			}
			layout.tasks[layout.index[number]] += group.Tasks
		}
	}
	return layout
}

// Gangs remembers gangs, because each node of one asks for its own order: without it, the answers to a gang of n nodes fold a list of n
// names n times. It is safe for concurrent use; nil remembers nothing.
//
// Invariant: a placement is never changed once it is in a view, and a node's number keeps its name, so what is remembered of it
// stays true.
type Gangs struct {
	mu    sync.Mutex
	known map[*apiv1.Placement]*gangFacts
	steps map[*apiv1.Placement]*stepLayout
}

// NewGangs returns an empty cache.
func NewGangs() *Gangs {
	return &Gangs{known: map[*apiv1.Placement]*gangFacts{}, steps: map[*apiv1.Placement]*stepLayout{}}
}

// of returns the gang of a placement of the view.
func (g *Gangs) of(view desiredView, placement *apiv1.Placement) *gangFacts {
	if g == nil {
		return newGang(view, placement)
	}
	g.mu.Lock()
	defer g.mu.Unlock() // also while it is made: the others that ask would make the same
	return findOrMake(g.known, placement, func() *gangFacts { return newGang(view, placement) })
}

// layoutOf returns the layout of a step of the view.
func (g *Gangs) layoutOf(step *apiv1.Step) *stepLayout {
	if g == nil {
		return newStepLayout(step.Placement)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return findOrMake(g.steps, step.Placement, func() *stepLayout { return newStepLayout(step.Placement) })
}

func findOrMake[T any](known map[*apiv1.Placement]*T, placement *apiv1.Placement, build func() *T) *T {
	if found := known[placement]; found != nil {
		return found
	}
	if len(known) >= mostGangs {
		clear(known)
	}
	known[placement] = build()
	return known[placement]
}
