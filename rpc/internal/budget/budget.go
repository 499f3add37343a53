package budget

import (
	"sync"
	"time"
)

// These are rows of docs/operator/security.md. A request takes up to six times its size in memory while it is served.
const (
	// maxCharge is the most that one request is charged, so that each fits into a share beside the user's ordinary calls.
	maxCharge = 16 << 20
	// userShare lets one user decode one request of the largest size at a time.
	userShare = 24 << 20
	// total is reached only by several users together.
	total = 4 * userShare
	// assuredShare is what a user gets even when the total is used up: room for ordinary submissions.
	assuredShare = 1 << 20
	// othersPatience is how long a request may keep out those of other users. A LAN carries the largest in under a second.
	othersPatience = 10 * time.Second
	// ownPatience is the same within a share. It is longer, so that a user's parallel uploads over a slow link do not end each other.
	ownPatience = time.Minute
)

// Refusal is the error of a request that has had no effect, and may be repeated.
type Refusal string

// The refusals.
const (
	ErrShare Refusal = "this server is already reading or handling as many bytes of your requests as one user may have; " +
		"try again in a moment, and send large requests one at a time"
	ErrTotal Refusal = "this server is already reading or handling as many bytes of requests as it can hold; try again in a moment"
	ErrSlow  Refusal = "the request was arriving slowly, and other requests needed its memory; " +
		"try again, over a faster connection or with a smaller request"
)

func (r Refusal) Error() string { return string(r) }

// Owner is who a request is charged to: a uid, or Anonymous.
type Owner int64

// Anonymous stands for all callers without credentials.
const Anonymous Owner = -1

// Budget is the account of one server. The zero value is ready, and safe for concurrent use.
type Budget struct {
	mu sync.Mutex
	// holders are the claims that hold bytes. byOwner has their sums.
	holders map[*Claim]struct{}
	byOwner map[Owner]int64
	// used is the sum of the holders that are not parked.
	used int64
}

// raise lets a claim hold more bytes, or refuses it for good.
func (b *Budget) raise(c *Claim, bytes int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.refusal != nil {
		return c.refusal
	}
	more := bytes - c.held
	if more == 0 {
		return nil
	}
	if shortage := b.findShortage(c.owner, more); shortage != nil {
		b.reclaim(c, shortage)
	}
	if c.refusal = b.findShortage(c.owner, more); c.refusal != nil {
		b.drop(c)
		return c.refusal
	}
	if b.holders == nil {
		b.holders, b.byOwner = map[*Claim]struct{}{}, map[Owner]int64{}
	}
	if c.held == 0 {
		b.holders[c], c.since = struct{}{}, time.Now()
	}
	c.held = bytes
	b.byOwner[c.owner] += more
	if !c.isParked {
		b.used += more
	}
	return nil
}

func (b *Budget) findShortage(owner Owner, more int64) error {
	switch wanted := b.byOwner[owner] + more; {
	case wanted > userShare:
		return ErrShare
	case wanted > assuredShare && b.used+more > total:
		return ErrTotal
	}
	return nil
}

// reclaim takes bytes from the old requests that cause a shortage. One that waits for its sender is refused. One that has arrived,
// such as a watch, is parked: it goes on, and counts only against its owner's share.
func (b *Budget) reclaim(asker *Claim, shortage error) {
	now := time.Now()
	for c := range b.holders {
		isOwn, age := c.owner == asker.owner, now.Sub(c.since)
		isInTheWay := isOwn && age > ownPatience || !isOwn && shortage == ErrTotal && age > othersPatience
		switch {
		case c == asker || !isInTheWay:
		case c.awaitsSender.Load():
			c.refusal = ErrSlow
			b.drop(c)
			c.interrupt()
		case !c.isParked:
			c.isParked = true
			b.used -= c.held
		}
	}
}

func (b *Budget) release(c *Claim) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.drop(c)
}

func (b *Budget) drop(c *Claim) {
	if c.held == 0 {
		return
	}
	if !c.isParked {
		b.used -= c.held
	}
	if b.byOwner[c.owner] -= c.held; b.byOwner[c.owner] == 0 {
		delete(b.byOwner, c.owner)
	}
	delete(b.holders, c)
	c.held = 0
}
