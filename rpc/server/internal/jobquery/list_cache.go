package jobquery

import (
	"bytes"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/priority"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Bounds of briefCache.
const (
	maxCachedBriefs = 1 << 17     // About 40 MB.
	briefCacheIdle  = time.Minute // Pollers return within seconds.
)

// briefCache keeps the encodings of brief job records. Encoding is most of a listing's cost, and few jobs change between two listings.
//
// Invariant: an encoding is used only for the very record that it was made from. The state never changes a record in place.
// A packed job is lent in memory that is used again, so the revision is compared too.
//
// A nil cache keeps nothing. Safe for concurrent use.
type briefCache struct {
	mu     sync.Mutex
	briefs map[uint32]cachedBrief
	expiry *time.Timer
}

type cachedBrief struct {
	job      *apiv1.Job
	revision revisionValue
	encoded  []byte
}

// forQuery returns the cache if it can help a query, otherwise nil.
func (c *briefCache) forQuery(query jobQuery, view *fsm.View) *briefCache {
	hasMovingPriorities := priority.Weighed(view.Settings()) // each listing then shows new records
	if c == nil || !query.Brief || hasMovingPriorities || view.JobCount() > maxCachedBriefs {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expiry == nil {
		c.expiry = time.AfterFunc(briefCacheIdle, c.clear)
	}
	c.expiry.Reset(briefCacheIdle)
	return c
}

func (c *briefCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.briefs = nil
}

// find returns nil if the record's encoding is not known.
func (c *briefCache) find(job *apiv1.Job) []byte {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if brief := c.briefs[job.Id]; brief.job == job && brief.revision == revisionOf(job) {
		return brief.encoded
	}
	return nil
}

func (c *briefCache) keep(job *apiv1.Job, encoded []byte) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.briefs == nil || len(c.briefs) > maxCachedBriefs {
		c.briefs = map[uint32]cachedBrief{}
	}
	c.briefs[job.Id] = cachedBrief{job, revisionOf(job), bytes.Clone(encoded)}
}

// revisionValue is a revision that does not change with its message.
type revisionValue struct {
	incarnation, index uint64
	ordinal            uint32
}

func revisionOf(job *apiv1.Job) revisionValue {
	return revisionValue{job.Revision.GetIncarnation(), job.Revision.GetIndex(), job.Revision.GetOrdinal()}
}
