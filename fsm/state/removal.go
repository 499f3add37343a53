package state

import (
	"iter"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A removed node keeps a small record, because finished attempts and reservations refer to nodes by number. Only Node and
// RemovedNode return that record. If the name joins again, it gets its number back.

// Removed reports whether a record is that of a removed node.
func Removed(n *apiv1.Node) bool { return n.GetRemoveTime() != nil }

// RegisteredNode returns a node, or nil if there is none or it was removed.
func (v *View) RegisteredNode(number uint32) *apiv1.Node {
	if n := v.Node(number); !Removed(n) {
		return n
	}
	return nil
}

// RemovedNode returns the record of a removed node, or nil.
func (v *View) RemovedNode(name string) *apiv1.Node {
	if n := v.nodeRecordByName(name); Removed(n) {
		return n
	}
	return nil
}

func (v *View) nodeRecordByName(name string) *apiv1.Node {
	key, found := v.nodeNames.Get(nodeName{name: name})
	if !found {
		return nil
	}
	return v.Node(key.number)
}

// nodeRecords yields the records of all nodes by number, removed ones included.
func (v *View) nodeRecords() iter.Seq[*apiv1.Node] { return values(v.nodes.All()) }

// without returns a set that lacks the number.
func (s *NodeSet) without(number uint32) *NodeSet {
	if !s.Has(number) {
		return s
	}
	words := append([]uint64(nil), s.words...)
	words[number/64] &^= 1 << (number % 64)
	return &NodeSet{words: words, count: s.count - 1}
}

// replaceNode returns a copy of the partition in which a node's record takes the place of its previous one, nil if it had none.
func (p *partition) replaceNode(previous, n *apiv1.Node) *partition {
	next := *p
	switch {
	case previous == nil:
	case Removed(previous):
		next.removed--
	default:
		next.classes = Count(next.classes, ClassOf(previous.Spec), -1)
	}
	if Removed(n) {
		next.removed++
		next.nodes = next.nodes.without(n.Number)
		return &next
	}
	next.classes = Count(next.classes, ClassOf(n.Spec), 1)
	next.nodes = next.nodes.with(n.Number)
	return &next
}
