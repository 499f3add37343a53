// Package requestid mints the ids by which the cluster recognises a repeated request.
//
// The random bits come from the runtime's ChaCha8 generator, which the kernel seeds. The packages behind crypto/rand would slow
// the start of every command.
//
// It is not meant for other programs.
package requestid

import (
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/ops/host/clustertime"
)

// oldest is how far before the state's time an id is dated at most. Controllers refuse ids that are 15 minutes older than the state's
// time. Below feature level 9 they also refuse ids that are 2 minutes ahead of the cluster's, so the later date must not come sooner.
const oldest = 13 * time.Minute

// New returns a UUID of version 7: 48 bits of milliseconds since 1970, and random bits. The time is the cluster's, unless that was set
// back so far that the id would be refused as too old.
func New() string {
	const version, variant = 0x7 << 12, 0b10 << 62
	minted := max(clustertime.Now().UnixMilli(), clustertime.Recorded().Add(-oldest).UnixMilli())
	var id [16]byte
	binary.BigEndian.PutUint64(id[:8], uint64(minted)<<16|version|rand.Uint64N(1<<12))
	binary.BigEndian.PutUint64(id[8:], variant|rand.Uint64N(1<<62))
	text := hex.EncodeToString(id[:])
	return text[:8] + "-" + text[8:12] + "-" + text[12:16] + "-" + text[16:20] + "-" + text[20:]
}
