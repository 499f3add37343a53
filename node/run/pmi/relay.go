package pmi

import (
	"encoding/binary"
	"fmt"
)

// nodeIndexSize is the size of the node index that precedes relayed data: the receiver's on the way to the root, the sender's
// on the way from it.
const nodeIndexSize = 4

func addNodeIndex(node int, data []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(node)), data...)
}

func cutNodeIndex(payload []byte, nodes int) (node int, data []byte, err error) {
	if len(payload) < nodeIndexSize {
		return 0, nil, fmt.Errorf("a relayed frame of %d bytes names no node", len(payload))
	}
	index := binary.BigEndian.Uint32(payload)
	if uint64(index) >= uint64(nodes) {
		return 0, nil, fmt.Errorf("a relayed frame names node %d of %d", index, nodes)
	}
	return int(index), payload[nodeIndexSize:], nil
}

// offerRelay queues relayed data unless the queue is half full, so that relaying never costs a fence its connection.
func (l *link) offerRelay(node int, data []byte) {
	if l != nil && len(l.out) < maxQueue/2 && nodeIndexSize+len(data) <= maxPart {
		l.send(kindRelay, addNodeIndex(node, data))
	}
}

func (c StarConfig) deliverRelayed(from int, data []byte) {
	if c.Relayed != nil {
		c.Relayed(from, data)
	}
}

// Relay implements Star.
func (r *Root) Relay(to int, data []byte) { r.forward(0, to, data) }

func (r *Root) forward(from, to int, data []byte) {
	if to == 0 {
		r.c.deliverRelayed(from, data)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if to > 0 && to < len(r.peers) {
		r.peers[to].link.offerRelay(from, data)
	}
}

// Relay implements Star.
func (f *Leaf) Relay(to int, data []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.link.offerRelay(to, data)
}
