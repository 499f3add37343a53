package peers

import (
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/protofile"
)

// File in the agent's directory holds a WitnessRecord.
const File = "witness"

// Book holds the addresses of the other nodes, the node's witnesses, and the lengths of the lease and the fence window. Any goroutine
// may read it. Calls of Update and SetWitnesses must not overlap; the agent makes them under Agent.mu, together with the grant that they belong to.
type Book struct {
	path, self string
	log        *slog.Logger
	record     atomic.Pointer[nodev1.WitnessRecord]
}

// LoadBook reads what an earlier agent knew. self is this node's name.
func LoadBook(dir, self string, log *slog.Logger) *Book {
	b := &Book{path: filepath.Join(dir, File), self: self, log: log}
	record := new(nodev1.WitnessRecord)
	if protofile.Read(b.path, record) != nil {
		record.Reset() // the next Sync brings the book
	}
	b.record.Store(record)
	return b
}

// Update takes the peers and the settings from a response. Either may be nil.
func (b *Book) Update(peers *nodev1.PeerBook, settings *apiv1.Settings) {
	old := b.record.Load()
	next := &nodev1.WitnessRecord{Book: old.GetBook(), LeaseMs: old.GetLeaseMs(), FenceWindowMs: old.GetFenceWindowMs(), Witnesses: old.GetWitnesses()}
	if settings.GetLeaseMs() > 0 {
		next.LeaseMs, next.FenceWindowMs = settings.GetLeaseMs(), settings.GetFenceWindowMs()
	}
	sameSettings := next.LeaseMs == old.GetLeaseMs() && next.FenceWindowMs == old.GetFenceWindowMs()
	if peers == nil && sameSettings {
		return // nearly every response; comparing the peers of a large cluster takes long
	}
	if peers != nil {
		next.Book = proto.CloneOf(peers)
		next.Book.Peers = slices.DeleteFunc(next.Book.Peers, func(p *nodev1.Peer) bool { return p.GetName() == b.self })
	}
	if proto.Equal(next, old) {
		return
	}
	_ = b.store(next) // it is logged, and the next change tries again
}

// SetWitnesses replaces the node's witnesses, and returns an error unless they are on disk.
func (b *Book) SetWitnesses(list *nodev1.WitnessList) error {
	next := proto.CloneOf(b.record.Load())
	next.Witnesses = list
	return b.store(next)
}

func (b *Book) store(record *nodev1.WitnessRecord) error {
	b.record.Store(record)
	if len(record.GetWitnesses().GetWitnesses()) > 0 {
		// The leader does not allow for a poll of the peers by this node, so an older program must find no limit to poll against.
		record = &nodev1.WitnessRecord{
			Book:    &nodev1.PeerBook{Nodes: record.GetBook().GetNodes(), Peers: record.GetBook().GetPeers()},
			LeaseMs: record.LeaseMs, FenceWindowMs: record.FenceWindowMs, Witnesses: record.Witnesses,
		}
	}
	err := protofile.Write(b.path, record)
	if err != nil {
		b.log.Warn("cannot save the addresses of other nodes; a lease keeper would use the previous ones", "err", err)
	}
	return err
}

// Witnesses returns the node's witnesses, or nil. The caller must not change them.
func (b *Book) Witnesses() *nodev1.WitnessList { return b.record.Load().GetWitnesses() }

// Peers returns the other nodes, or nil. The caller must not change them.
func (b *Book) Peers() *nodev1.PeerBook { return b.record.Load().GetBook() }

// HasPeers reports whether any other node is known.
func (b *Book) HasPeers() bool { return len(b.Peers().GetPeers()) > 0 }

// LeaseLength is the cluster's setting as this or an earlier agent last heard it; 0 if none did.
func (b *Book) LeaseLength() time.Duration {
	return time.Duration(b.record.Load().GetLeaseMs()) * time.Millisecond
}

// FenceWindow is the cluster's setting as this or an earlier agent last heard it; 0 if none did.
func (b *Book) FenceWindow() time.Duration {
	return time.Duration(b.record.Load().GetFenceWindowMs()) * time.Millisecond
}

// Shuffled returns the other nodes in random order, the preferred ones first.
func (b *Book) Shuffled(preferred map[string]bool) []*nodev1.Peer {
	all := b.Peers().GetPeers()
	var first, rest []*nodev1.Peer
	for _, i := range rand.Perm(len(all)) {
		if preferred[all[i].GetName()] {
			first = append(first, all[i])
		} else {
			rest = append(rest, all[i])
		}
	}
	return append(first, rest...)
}
