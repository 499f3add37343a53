package node

import (
	"github.com/muster-hpc/muster/node/internal/blobs"
)

// BlobCache caches scripts and environments by hash, for all agents of a process.
type BlobCache struct{ cache blobs.Cache }

// NewBlobCache returns an empty cache.
func NewBlobCache() *BlobCache { return new(BlobCache) }
