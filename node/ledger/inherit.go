package ledger

import (
	"maps"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint/store"
)

// inheritMemory gives a new book what the scans of the job's previous attempt remember; before may be nil. The last of
// those ran during the node's failure checks, so the scan that the restart waits for reads only what has changed since.
// The checkpoint to resume from is still compared file by file. Keeper.mu is held.
func (b *book) inheritMemory(before *book) {
	if before == nil || !before.over || before.now.job() != b.now.job() {
		return
	}
	judgesAlike := proto.Equal(before.now.options(), b.now.options()) && before.now.likelyRanks() == b.now.likelyRanks()
	if judgesAlike {
		b.memory, before.memory = before.memory, new(store.Memory) // A memory must have only one user.
		b.recorded = maps.Clone(before.recorded)
	}
}
