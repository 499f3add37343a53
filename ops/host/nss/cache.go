package nss

import (
	"errors"
	"sync"
	"time"
)

const (
	// answerTTL is how long an answer is reused, so that a burst of launches asks once.
	answerTTL = time.Minute
	// failureTTL is how long a failed lookup is not repeated.
	failureTTL = 2 * time.Second
	// keepLastGood is how long the last good answer stands in for failed lookups. A deleted user must lose their groups eventually.
	keepLastGood = 24 * time.Hour
	// maxEntries bounds each cache.
	maxEntries = 4096
)

// cache keeps answers by key.
type cache[T any] struct {
	now func() time.Time

	mu      sync.Mutex
	entries map[key]*entry[T]
}

type entry[T any] struct {
	// used is when the entry was last asked for. Guarded by cache.mu.
	used time.Time

	// mu is held during a lookup, so that concurrent callers share its result. It guards the fields below.
	mu sync.Mutex
	// good is the last good answer, nil if there is none; goodAt is its time, and local says that it came from /etc.
	good   *T
	goodAt time.Time
	local  bool
	// restoredFrom is when the newest restored answer was recorded.
	restoredFrom time.Time
	// err is the last failure; it matters while good is nil.
	err     error
	expires time.Time
}

// get returns the cached answer, or calls lookUp with the last good one.
func (c *cache[T]) get(k key, lookUp func(last *T) (value T, local bool, err error)) (T, error) {
	e := c.entry(k)
	e.mu.Lock()
	defer e.mu.Unlock()
	if !c.now().Before(e.expires) {
		value, local, err := lookUp(e.good)
		e.update(value, local, err, c.now())
	}
	if e.good == nil {
		var none T
		return none, e.err
	}
	return *e.good, nil
}

// restore sets the last good answer, which is expired.
func (c *cache[T]) restore(k key, value T, recorded time.Time) {
	e := c.entry(k)
	e.mu.Lock()
	defer e.mu.Unlock()
	if !recorded.Before(e.restoredFrom) {
		e.good, e.goodAt, e.restoredFrom, e.expires = &value, c.now(), recorded, time.Time{}
	}
}

func (e *entry[T]) update(value T, local bool, err error, now time.Time) {
	if err == nil {
		e.good, e.goodAt, e.local, e.expires = &value, now, local, now.Add(answerTTL)
		return
	}
	e.err, e.expires = err, now.Add(failureTTL)
	removedFromFiles := e.local && errors.Is(err, ErrNotFound)
	if removedFromFiles || now.Sub(e.goodAt) > keepLastGood {
		e.good = nil
	}
}

// entry returns the entry of a key. A full cache drops the entry that was used longest ago.
func (c *cache[T]) entry(k key) *entry[T] {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[k]
	if e == nil {
		if c.entries == nil {
			c.entries = map[key]*entry[T]{}
		}
		if len(c.entries) >= maxEntries {
			delete(c.entries, c.leastRecentlyUsed())
		}
		e = &entry[T]{}
		c.entries[k] = e
	}
	e.used = c.now()
	return e
}

func (c *cache[T]) leastRecentlyUsed() (oldest key) {
	var used time.Time
	for k, e := range c.entries {
		if used.IsZero() || e.used.Before(used) {
			oldest, used = k, e.used
		}
	}
	return oldest
}
