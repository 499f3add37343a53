package agents

import (
	"encoding/binary"
	"hash/fnv"
	"io"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

// WitnessesFor returns SyncResponse.witnesses for a node whose agent has sent a report: its newest witnesses, or nil if the agent has
// them or knows of none.
func WitnessesFor(view *fsm.View, number uint32, has *nodev1.WitnessReport) *nodev1.WitnessList {
	set := newestWitnesses(view.Node(number))
	fingerprint := fingerprintOfWitnesses(view, set)
	if has == nil || has.Fingerprint == fingerprint {
		return nil
	}
	list := &nodev1.WitnessList{Version: set.GetVersion(), Fingerprint: fingerprint, Quorum: set.GetQuorum(), ExtensionMs: set.GetExtensionMs()}
	for _, witness := range set.GetNodes() {
		spec := view.Node(witness).GetSpec()
		list.Witnesses = append(list.Witnesses, &nodev1.WitnessAddress{Name: spec.GetName(), Addresses: outage.AgentAddresses(spec)})
	}
	return list
}

// addressCheckSyncs is the number of Syncs in which a large cluster's node hears of a witness's new address. Looking up seven nodes
// is a twentieth of what a Sync costs.
const addressCheckSyncs = 8

// mayLackWitnesses reports whether WitnessesFor is due for a Sync.
func mayLackWitnesses(view *fsm.View, node *apiv1.Node, request *nodev1.SyncRequest) bool {
	return view.PoweredNodeCount() <= scatterAbove || request.Sequence%addressCheckSyncs == 0 || request.Witnesses.GetConfirmed() == nil ||
		records.CompareRevisions(request.Witnesses.GetConfirmed(), newestWitnesses(node).GetVersion()) != 0
}

func newestWitnesses(n *apiv1.Node) *apiv1.WitnessSet {
	if sets := n.GetWitnessSets(); len(sets) > 0 {
		return sets[len(sets)-1]
	}
	return nil
}

// fingerprintOfWitnesses is 0 only for no set.
func fingerprintOfWitnesses(view *fsm.View, set *apiv1.WitnessSet) uint64 {
	if set == nil {
		return 0
	}
	hash := fnv.New64a()
	version := binary.LittleEndian.AppendUint64(nil, set.Version.GetIncarnation())
	version = binary.LittleEndian.AppendUint64(version, set.Version.GetIndex())
	hash.Write(binary.LittleEndian.AppendUint32(version, set.Version.GetOrdinal()))
	for _, witness := range set.Nodes {
		spec := view.Node(witness).GetSpec()
		for _, address := range [...]string{spec.GetAgentAddress(), spec.GetKeeperAddress(), spec.GetTaskAddress()} {
			_, _ = io.WriteString(hash, address) // never fails
		}
		for _, address := range spec.GetOtherAddresses() {
			_, _ = io.WriteString(hash, address)
		}
	}
	return max(hash.Sum64(), 1)
}

// peerBookFor returns SyncResponse.peer_book. An agent that knows of no witnesses polls its peers against the book's limit, for which
// the leader allows only when the node's newest set says so. Until then it gets a book without a limit. Storing that also removes the
// witnesses that a newer agent left on its disk.
func (s *Service) peerBookFor(view *fsm.View, request *nodev1.SyncRequest, session *session) *nodev1.PeerBook {
	set := newestWitnesses(view.Node(request.Node))
	needsOnlyRelays := request.Witnesses != nil && len(set.GetNodes()) > 0 && request.PeerBook != 0
	if needsOnlyRelays && !view.Forgets() {
		if !session.isBookDue(view.PoweredNodeCount(), time.Now()) {
			return nil
		}
		return s.neighbours.bookFor(view, request.Node, 0, time.Now())
	}
	if request.Witnesses != nil || set == nil || set.PollsPeers {
		return s.neighbours.bookFor(view, request.Node, request.PeerBook, time.Now())
	}
	const versionWithoutLimit = 1
	if request.PeerBook == versionWithoutLimit {
		return nil
	}
	book := s.neighbours.bookFor(view, request.Node, 0, time.Now())
	return &nodev1.PeerBook{Version: versionWithoutLimit, Nodes: book.GetNodes(), Peers: book.GetPeers()}
}
