package steptree

import "cmp"

// DefaultWidth gives three levels for up to 33,824 nodes.
const DefaultWidth = 32

// maxLevels bounds the hops to a leaf, and with them the output that relays can hold and lose.
const maxLevels = 6

// Width returns the width for a step with this many nodes: the setting (0 means the default), or more if the tree would
// have too many levels.
func Width(setting uint32, nodes int) int {
	width := int(cmp.Or(setting, DefaultWidth))
	for countLevels(nodes, width) > maxLevels {
		width++
	}
	return width
}

func countLevels(nodes, width int) int {
	levels := 0
	for ; nodes > 0; levels++ {
		nodes = (nodes - 1) / width // what is left of the longest run below its first node
	}
	return levels
}

// Run is the nodes from First up to, but not including, End.
type Run struct{ First, End int }

// Split divides a run into at most width runs, whose lengths differ by at most one.
func (r Run) Split(width int) []Run {
	length := r.End - r.First
	runs := make([]Run, min(width, length))
	for i := range runs {
		runs[i] = Run{First: r.First + i*length/len(runs), End: r.First + (i+1)*length/len(runs)}
	}
	return runs
}

// Tree has the nodes 0 to Nodes-1, with node 0 as its root. Each node has at most Width children.
type Tree struct{ Nodes, Width int }

// Parent returns the parent of a node, or -1 for the root.
func (t Tree) Parent(node int) int {
	parent, _ := t.locate(node)
	return parent
}

// Children returns the subtrees below a node. The first node of each is its child.
func (t Tree) Children(node int) []Run {
	_, subtree := t.locate(node)
	return Run{First: node + 1, End: subtree.End}.Split(t.Width)
}

func (t Tree) locate(node int) (parent int, subtree Run) {
	parent, subtree = -1, Run{End: t.Nodes}
	for subtree.First < node && node < subtree.End {
		parent = subtree.First
		for _, run := range (Run{First: parent + 1, End: subtree.End}).Split(t.Width) {
			if run.First <= node {
				subtree = run
			}
		}
	}
	return parent, subtree
}
