package pmi

import (
	"encoding/binary"
	"fmt"
)

// nodeIndexSize is the size of a node's index in a frame.
const nodeIndexSize = 4

func addNodeIndex(node int, data []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(node)), data...)
}

func cutNodeIndex(payload []byte, nodes int) (node int, data []byte, err error) {
	if len(payload) < nodeIndexSize {
		return 0, nil, fmt.Errorf("a frame of %d bytes names no node", len(payload))
	}
	index := binary.BigEndian.Uint32(payload)
	if uint64(index) >= uint64(nodes) {
		return 0, nil, fmt.Errorf("a frame names node %d of %d", index, nodes)
	}
	return int(index), payload[nodeIndexSize:], nil
}

// Relay sends data along the tree to MemberConfig.Relayed of another node. The data is dropped if a connection on the way is
// missing or busy.
func (m *Member) Relay(to int, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.noteUse()
	if to >= 0 && to < m.c.Tree.Nodes && nodeIndexSize+len(data) <= maxPart {
		m.route(m.c.Node, to, data)
	}
}

// route passes data one hop on. A frame does not name the child if it is the sender or the receiver. So a star needs only
// kindRelay, which supervisors of 0.12.0 know. m.mu is held.
func (m *Member) route(from, to int, data []byte) {
	down := m.children.towards(to)
	switch {
	case to == m.c.Node:
		if m.c.Relayed != nil {
			m.c.Relayed(from, data)
		}
	case down != nil && to == down.subtree.First:
		down.link.offer(kindRelay, addNodeIndex(from, data))
	case down != nil:
		down.link.offer(kindRouted, addNodeIndex(from, addNodeIndex(to, data)))
	case from == m.c.Node:
		m.parent.link.offer(kindRelay, addNodeIndex(to, data))
	default:
		m.needParent()
		m.parent.link.offer(kindRouted, addNodeIndex(from, addNodeIndex(to, data)))
	}
}

// takeRouted takes a neighbour's kindRouted. m.mu is held.
func (m *Member) takeRouted(payload []byte) error {
	from, rest, err := cutNodeIndex(payload, m.c.Tree.Nodes)
	if err != nil {
		return err
	}
	to, data, err := cutNodeIndex(rest, m.c.Tree.Nodes)
	if err != nil {
		return err
	}
	m.route(from, to, data)
	return nil
}
