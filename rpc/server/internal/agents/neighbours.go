package agents

import (
	"cmp"
	"github.com/muster-hpc/muster/fsm/records"
	"hash/fnv"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

// neighbours is what agents are told of each other: the addresses of other nodes, and questions about those that fell silent. It follows
// the views that Syncs are answered from, and looks at each change once, however many agents ask.
//
// Invariant: what it tells follows from a view alone, up to the pause between two books. It is safe for concurrent use.
type neighbours struct {
	mu sync.Mutex
	at *apiv1.Revision
	// specs are those of the registered nodes, suspects the numbers of those that are silent.
	specs    map[uint32]*apiv1.NodeSpec
	suspects map[uint32]struct{}
	// down are the nodes that are down, and downs counts how often another set of nodes was.
	down  map[uint32]struct{}
	downs uint64
	// gangs has the silent nodes of attempts that somebody asked about; it is made anew when others fall silent.
	gangs map[*apiv1.Attempt]search
	book  *book
	stale bool
	made  time.Time
}

func newNeighbours() *neighbours {
	return &neighbours{specs: map[uint32]*apiv1.NodeSpec{}, suspects: map[uint32]struct{}{}, down: map[uint32]struct{}{},
		gangs: map[*apiv1.Attempt]search{}, stale: true}
}

// follow takes in what changed up to a view. The caller holds mu.
func (b *neighbours) follow(view *fsm.View) {
	if records.CompareRevisions(view.Revision(), b.at) <= 0 {
		return
	}
	changes, known := view.ChangedSince(b.at)
	if known && b.at != nil {
		for change := range changes {
			if change.Kind == fsm.ChangeNode {
				b.node(change.Node, view.RegisteredNode(change.Node))
			}
		}
	} else {
		for number := range b.specs {
			b.node(number, view.RegisteredNode(number))
		}
		for node := range view.Nodes() {
			b.node(node.Number, node)
		}
	}
	b.at = view.Revision()
}

// node takes in a node as it is now; nil if it is gone.
func (b *neighbours) node(number uint32, node *apiv1.Node) {
	if _, isCounted := b.specs[number]; node.GetPower() != nil && isCounted == pools.IsOff(node) {
		b.downs++ // The leader relies on every later grant bringing a book with the new number of nodes.
	}
	if pools.IsOff(node) {
		node = nil // It is neither counted nor asked.
	}
	if b.specs[number] != node.GetSpec() { // A specification never changes: who has the same one has the same addresses.
		b.stale = true
		b.specs[number] = node.GetSpec()
	}
	if node == nil {
		delete(b.specs, number)
	}
	if _, down := b.down[number]; down != (node.GetState() == apiv1.NodeState_NODE_STATE_DOWN) {
		b.downs++
		clear(b.gangs)
		if delete(b.down, number); !down {
			b.down[number] = struct{}{}
		}
	}
	if _, suspect := b.suspects[number]; suspect != node.GetSuspect() {
		delete(b.suspects, number)
		if node.GetSuspect() {
			b.suspects[number] = struct{}{}
		}
		clear(b.gangs)
	}
}

// book has the addresses of all nodes.
type book struct {
	version uint64
	limit   uint32
	// downs is when it was made, as neighbours count it; 0 if nodes that are down are in it, too.
	downs uint64
	// peers has nil for those that are left out.
	peers []*nodev1.Peer
	// places has where each node is among the peers, and strides the step in which its own sample goes through them.
	places  map[uint32]int
	strides []int
}

// bookFor returns the peer book of a node if the agent has another version, or nil. A book of a large cluster is made less often than its nodes
// change: each costs an answer of some kilobytes to every agent.
func (b *neighbours) bookFor(view *fsm.View, number uint32, has uint64, now time.Time) *nodev1.PeerBook {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.follow(view)
	limit, downs, without := view.LostLimit(), uint64(0), map[uint32]struct{}(nil)
	if view.Forgets() {
		downs, without = b.downs+1, b.down
	}
	// The leader reckons with it that nobody who got a lease since a node was down has that one in its book.
	forgets := b.book != nil && b.book.downs != downs
	if forgets || (b.stale || b.book.limit != limit) && now.Sub(b.made) >= time.Duration(len(b.specs))*bookSpacing {
		b.book, b.stale, b.made = newBook(b.specs, without, limit), false, now
		b.book.downs = downs
	}
	if b.book == nil || b.book.version == has {
		return nil
	}
	// Of a large cluster one node after the other gets it, over half of the time to the next: all at once would take the processor from their Syncs.
	if turn := time.Duration(b.book.places[number]) * bookSpacing / 2; has != 0 && !view.Forgets() && now.Sub(b.made) < turn {
		return nil
	}
	return b.book.of(number)
}

// newBook puts the nodes into an order that has nothing to do with their names and places, and is the same at every controller. Those without are
// counted, and not listed.
func newBook(specs map[uint32]*apiv1.NodeSpec, without map[uint32]struct{}, limit uint32) *book {
	type entry struct {
		number uint32
		hash   uint64
	}
	entries := make([]entry, 0, len(specs))
	for number, spec := range specs {
		h := fnv.New64a()
		h.Write([]byte(spec.GetName()))
		entries = append(entries, entry{number, h.Sum64()})
	}
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.number, b.number)) })
	k := &book{limit: limit, places: make(map[uint32]int, len(entries))}
	all := fnv.New64a()
	all.Write(strconv.AppendUint(nil, uint64(limit), 10))
	for i, e := range entries {
		k.places[e.number], k.strides = i, append(k.strides, stride(e.hash, len(entries)))
		if _, out := without[e.number]; out {
			k.peers = append(k.peers, nil)
			all.Write([]byte{0})
			continue
		}
		peer := &nodev1.Peer{Name: specs[e.number].GetName(), Addresses: outage.AgentAddresses(specs[e.number])}
		k.peers = append(k.peers, peer)
		for _, text := range append([]string{peer.Name}, peer.Addresses...) {
			all.Write([]byte(text))
			all.Write([]byte{0})
		}
	}
	k.version = max(all.Sum64(), 2) // 0 means that an agent has none; for 1 see peerBookFor.
	return k
}

// stride is a step that leads through all of n places, whichever it begins at: it has no divisor with n in common.
func stride(hash uint64, n int) int {
	if n < 3 {
		return 1
	}
	for step := 1 + int((hash>>1)%uint64(n-1)); ; step = step%(n-1) + 1 {
		a, b := n, step
		for b != 0 {
			a, b = b, a%b
		}
		if a == 1 {
			return step
		}
	}
}

// of returns the book of one node: all others, or a sample of them that differs from node to node.
func (k *book) of(number uint32) *nodev1.PeerBook {
	out := &nodev1.PeerBook{Version: k.version, Nodes: uint32(len(k.peers)), Limit: k.limit}
	at, known := k.places[number]
	if !known {
		return nil // It joined after the book was made.
	}
	step := k.strides[at]
	for range min(len(k.peers)-1, maxPeers) {
		at = (at + step) % len(k.peers)
		if peer := k.peers[at]; peer != nil {
			out.Peers = append(out.Peers, peer)
		}
	}
	return out
}

// hostOf cuts a port off an address, if it has one.
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}

// search is the silent nodes of an attempt, and the nodes that probe them.
type search struct {
	silent  []missing
	probers []uint32
}

// missing is a silent node of a gang.
type missing struct {
	node     *apiv1.Node
	question *nodev1.PeerQuestion // without supervisors
	// steps are those that run there and answer whoever asks, with their addresses.
	steps     []*apiv1.Step
	addresses []string
}

// questionsFor returns which of its gang peers a node is to look for: those of running attempts that fell silent. At most maxQuestions for an attempt:
// the first that is broken ends it.
func (b *neighbours) questionsFor(view *fsm.View, number uint32) []*nodev1.PeerQuestion {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.follow(view)
	if len(b.suspects) == 0 {
		return nil
	}
	var questions []*nodev1.PeerQuestion
	for attempt := range view.NodeAttempts(number) {
		if attempt.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
			continue
		}
		s, known := b.gangs[attempt]
		if !known {
			if len(b.gangs) >= mostAsked {
				clear(b.gangs)
			}
			s = search{b.silentIn(view, attempt), fsm.Probers(view, attempt)}
			if records.CompareRevisions(view.Revision(), b.at) == 0 { // An older view may have other probers.
				b.gangs[attempt] = s
			}
		}
		if !slices.Contains(s.probers, number) {
			continue
		}
		for i := range s.silent {
			if s.silent[i].node.Number != number {
				questions = append(questions, s.silent[i].ask(number))
			}
		}
	}
	return questions
}

// silentIn finds the silent nodes of an attempt.
func (b *neighbours) silentIn(view *fsm.View, attempt *apiv1.Attempt) []missing {
	var list []missing
	for _, number := range slices.Sorted(maps.Keys(b.suspects)) {
		if !isPlacedOn(attempt.Placement, number) || !slices.Contains(attempt.Unaccounted, number) || len(list) == maxQuestions {
			continue
		}
		node := view.Node(number)
		if !node.GetSuspect() {
			continue // It was heard of again in a newer view.
		}
		m := missing{node: node, question: &nodev1.PeerQuestion{
			Node: number, Epoch: node.Epoch, Agents: outage.AgentAddresses(node.Spec), JobId: attempt.JobId, Fence: attempt.Fence}}
		for step := range view.AttemptSteps(attempt.JobId, attempt.Number) {
			i := slices.IndexFunc(step.Prepared, func(p *apiv1.PreparedNode) bool { return p.Node == number })
			if step.State != apiv1.StepState_STEP_STATE_RUNNING || i < 0 || step.Prepared[i].AlivePort == 0 {
				continue
			}
			m.steps = append(m.steps, step)
			m.addresses = append(m.addresses, net.JoinHostPort(
				hostOf(cmp.Or(step.Prepared[i].Address, node.Spec.GetTaskAddress())), strconv.Itoa(int(step.Prepared[i].AlivePort))))
		}
		list = append(list, m)
	}
	return list
}

// ask is the question to one of the other nodes, with the supervisors of steps that it has too.
func (m *missing) ask(number uint32) *nodev1.PeerQuestion {
	q := &nodev1.PeerQuestion{Node: m.question.Node, Epoch: m.question.Epoch, Agents: m.question.Agents, JobId: m.question.JobId, Fence: m.question.Fence}
	for i, step := range m.steps {
		if isPlacedOn(step.Placement, number) {
			q.Supervisors = append(q.Supervisors, m.addresses[i])
		}
	}
	return q
}

func isPlacedOn(placement *apiv1.Placement, number uint32) bool {
	return slices.ContainsFunc(placement.GetGroups(), func(group *apiv1.NodeGroup) bool { return slices.Contains(group.Nodes, number) })
}
