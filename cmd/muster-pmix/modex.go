//go:build cgo

package main

import (
	"encoding/binary"
	"sync"
	"time"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

const (
	// modexRepeat is the time after which a request is sent again, because the supervisors drop messages when they are busy.
	modexRepeat = time.Second
	// maxModexTries gives a slow task as long to commit its data as a fence gives a node to join.
	maxModexTries = 300
)

// modexHeader precedes the data of a response, and is the whole of a request.
type modexHeader struct {
	IsResponse bool
	Rank       uint32
	Status     status
}

// modexRequest is a request for the data of a remote task.
type modexRequest struct {
	node    uint32
	tries   int
	waiters []completion
}

// nodeAndRank is a node's request for the data of a local task.
type nodeAndRank struct{ node, rank uint32 }

// directModex fetches the data of single tasks from other nodes, for programs whose fences do not collect it.
type directModex struct {
	link      *supervisorLink
	namespace string

	mu sync.Mutex
	// asked is keyed by rank.
	asked map[uint32]*modexRequest
	// answering has the requests that the library holds until the task commits.
	answering map[nodeAndRank]bool
}

func (d *directModex) send(node uint32, header modexHeader, data []byte) {
	encoded, _ := binary.Append(nil, binary.BigEndian, header) // cannot fail: the header has a fixed size
	relay := &supervisorv1.PmixRelay{Node: node, Data: append(encoded, data...)}
	d.link.send(&supervisorv1.PmixMessage{Kind: &supervisorv1.PmixMessage_Relay{Relay: relay}})
}

func (d *directModex) fetch(node, rank uint32, done completion) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.asked[rank] == nil {
		d.asked[rank] = &modexRequest{node: node}
		d.send(node, modexHeader{Rank: rank}, nil)
	}
	d.asked[rank].waiters = append(d.asked[rank].waiters, done)
}

func (d *directModex) repeatRequests() {
	var expired []uint32
	d.mu.Lock()
	for rank, request := range d.asked {
		request.tries++
		if request.tries > maxModexTries {
			expired = append(expired, rank)
			continue
		}
		d.send(request.node, modexHeader{Rank: rank}, nil)
	}
	d.mu.Unlock()
	for _, rank := range expired {
		d.complete(rank, statusTimeout, nil)
	}
}

func (d *directModex) receive(relay *supervisorv1.PmixRelay) {
	var header modexHeader
	size, err := binary.Decode(relay.GetData(), binary.BigEndian, &header)
	switch {
	case err != nil: // not a message of this version
	case header.IsResponse:
		d.complete(header.Rank, header.Status, relay.GetData()[size:])
	default:
		d.answer(nodeAndRank{relay.GetNode(), header.Rank})
	}
}

func (d *directModex) complete(rank uint32, code status, data []byte) {
	d.mu.Lock()
	request := d.asked[rank]
	delete(d.asked, rank)
	d.mu.Unlock()
	if request == nil {
		return // the response to a repeated request
	}
	for _, done := range request.waiters {
		done(code, data)
	}
}

func (d *directModex) answer(request nodeAndRank) {
	d.mu.Lock()
	isRepeated := d.answering[request]
	d.answering[request] = true
	d.mu.Unlock()
	if isRepeated {
		return
	}
	requestModex(d.namespace, request.rank, func(code status, data []byte) {
		d.mu.Lock()
		delete(d.answering, request)
		d.mu.Unlock()
		d.send(request.node, modexHeader{IsResponse: true, Rank: request.rank, Status: code}, data)
	})
}
