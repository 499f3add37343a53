package serve

import "sync"

// userCounts bounds what users hold at the same time. Unlike rpc.Slots it never makes a caller wait. Safe for concurrent use.
type userCounts struct {
	perUser int
	// total is the bound over all users; 0 means none.
	total int

	mu     sync.Mutex
	byUser map[uint32]int
	sum    int
}

func newUserCounts(perUser, total int) *userCounts {
	return &userCounts{perUser: perUser, total: total, byUser: map[uint32]int{}}
}

// take counts one more for the user; false if a bound is reached.
func (c *userCounts) take(uid uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	totalReached := c.total > 0 && c.sum >= c.total
	if totalReached || c.byUser[uid] >= c.perUser {
		return false
	}
	c.byUser[uid]++
	c.sum++
	return true
}

func (c *userCounts) release(uid uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sum--
	c.byUser[uid]--
	if c.byUser[uid] == 0 {
		delete(c.byUser, uid)
	}
}
