package fabric

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// CheckSegments says what is wrong with nodes of which each so many must be in one block; nil if nothing is. It has no subject.
func CheckSegments(places []Place, segment int) error {
	if segment <= 0 {
		return nil
	}
	in, order := map[string]int{}, []string(nil)
	for _, p := range places {
		if in[p.Block] == 0 {
			order = append(order, p.Block)
		}
		in[p.Block]++
	}
	for _, block := range order {
		switch n := in[block]; {
		case block == "":
			return fmt.Errorf("has %d nodes that are in no block, where segments of %d nodes are asked for", n, segment)
		case n%segment != 0:
			return fmt.Errorf("has %d nodes in block %s, where segments of %d nodes are asked for", n, block, segment)
		}
	}
	return nil
}

// CheckSwitches says what is wrong with nodes that may be at so many leaf switches; nil if nothing is.
func CheckSwitches(places []Place, most int) error {
	if most <= 0 {
		return nil
	}
	at := map[string]bool{}
	for _, p := range places {
		leaf := p.Leaf()
		if leaf == "" {
			return fmt.Errorf("has a node at no known switch, where at most %d switches are asked for", most)
		}
		at[leaf] = true
	}
	if len(at) > most {
		return fmt.Errorf("has nodes at %d switches, where at most %d are asked for", len(at), most)
	}
	return nil
}

// Area is a number of nodes at the same place.
type Area struct {
	Place
	Nodes int
}

// MostInSegments is the largest number of nodes that whole segments of that size give, one block each.
func MostInSegments(areas []Area, segment int) int {
	in := map[string]int{}
	for _, a := range areas {
		if a.Block != "" {
			in[a.Block] += a.Nodes
		}
	}
	most := 0
	for _, n := range in {
		most += n / segment * segment
	}
	return most
}

// MostAtSwitches is the largest number of nodes at so many leaf switches.
func MostAtSwitches(areas []Area, switches int) int {
	at := map[string]int{}
	for _, a := range areas {
		if leaf := a.Leaf(); leaf != "" {
			at[leaf] += a.Nodes
		}
	}
	sizes := slices.SortedFunc(maps.Values(at), func(a, b int) int { return cmp.Compare(b, a) })
	most := 0
	for _, n := range sizes[:min(switches, len(sizes))] {
		most += n
	}
	return most
}

// Use is what is free on a node: whole says that nothing is used there.
type Use struct {
	Place
	Free  int
	Whole bool
}

// Fragmentation says how much of what is free is in pieces, in thousandths: what is free on nodes of which something is used, and on others whose
// block (where there are none, whose switch) is used in part. 0 means that all that is free is whole blocks, or that nothing is free.
func Fragmentation(nodes []Use) int {
	whole := map[string]bool{}
	area := func(p Place) string {
		if p.Block != "" {
			return "block " + p.Block
		}
		return p.Leaf()
	}
	for _, n := range nodes {
		if name := area(n.Place); name != "" {
			used, known := whole[name]
			whole[name] = n.Whole && (used || !known)
		}
	}
	free, pieces := 0, 0
	for _, n := range nodes {
		free += n.Free
		if name := area(n.Place); !n.Whole || name != "" && !whole[name] {
			pieces += n.Free
		}
	}
	if free == 0 {
		return 0
	}
	return pieces * 1000 / free
}
