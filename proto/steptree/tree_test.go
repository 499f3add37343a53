package steptree

import "testing"

func TestEveryNodeHasOneParentThatKnowsIt(t *testing.T) {
	for _, nodes := range []int{1, 2, 3, 33, 34, 100, 1057, 20_000} {
		for _, setting := range []uint32{0, 1, 2, 5} {
			tree := Tree{Nodes: nodes, Width: Width(setting, nodes)}
			depth := map[int]int{0: 0}
			for node := range nodes {
				children := tree.Children(node)
				if _, isReached := depth[node]; !isReached || depth[node] > maxLevels || len(children) > tree.Width {
					t.Fatalf("%+v: node %d: reached %t, at depth %d, with %d children", tree, node, isReached, depth[node], len(children))
				}
				for _, child := range children {
					if _, hasParent := depth[child.First]; hasParent || tree.Parent(child.First) != node {
						t.Fatalf("%+v: node %d is a child of %d, but its parent is %d", tree, child.First, node, tree.Parent(child.First))
					}
					depth[child.First] = depth[node] + 1
				}
			}
		}
	}
}

func TestTheDefaultWidthNeedsThreeLevelsForTheWidestJob(t *testing.T) {
	if width := Width(0, 20_000); width != 32 || countLevels(20_000, width) != 3 {
		t.Errorf("width %d, with %d levels", width, countLevels(20_000, width))
	}
}
