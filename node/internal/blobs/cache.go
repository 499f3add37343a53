package blobs

import (
	"container/list"
	"sync"
)

// Bounds of a Cache. The elements of a job array and the steps of a job share their blobs, so a few recent ones are enough.
const (
	maxCachedBlobs = 64
	maxCachedBytes = 16 << 20
)

// Cache holds recently used blobs. The zero value is an empty cache.
type Cache struct {
	mu      sync.Mutex
	byHash  map[string]*list.Element
	recency list.List // of *entry, most recently used first
	bytes   int
}

type entry struct {
	hash string
	data []byte
}

// Peek returns a blob if it is in the cache.
func (c *Cache) Peek(hash string) ([]byte, bool) { return c.get(hash) }

func (c *Cache) get(hash string) ([]byte, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	element, ok := c.byHash[hash]
	if !ok {
		return nil, false
	}
	c.recency.MoveToFront(element)
	return element.Value.(*entry).data, true
}

func (c *Cache) put(hash string, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.byHash[hash]; ok {
		return
	}
	if c.byHash == nil {
		c.byHash = make(map[string]*list.Element)
	}
	c.byHash[hash] = c.recency.PushFront(&entry{hash, data})
	c.bytes += len(data)
	for c.recency.Len() > maxCachedBlobs || c.bytes > maxCachedBytes {
		oldest := c.recency.Remove(c.recency.Back()).(*entry)
		delete(c.byHash, oldest.hash)
		c.bytes -= len(oldest.data)
	}
}
