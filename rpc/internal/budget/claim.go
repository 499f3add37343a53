package budget

import (
	"context"
	"sync/atomic"
	"time"
)

// Claim is what one request takes of a Budget. It is also the request's context, which saves an allocation for each call.
// Its methods belong to the goroutine that serves the request.
type Claim struct {
	context.Context

	budget *Budget
	owner  Owner
	// cost is the request's bytes so far. The first free of them are not charged.
	cost, free int64

	// awaitsSender is set during a read of the request's body. interrupt ends that read, and must not wait.
	awaitsSender atomic.Bool
	interrupt    func()

	// Guarded by Budget.mu.
	held     int64
	since    time.Time
	isParked bool
	refusal  error
}

// NewClaim returns the context for a request of which size bytes have already arrived.
func NewClaim(parent context.Context, size int) *Claim {
	return &Claim{Context: parent, cost: int64(size)}
}

type claimKey struct{}

// Value implements context.Context.
func (c *Claim) Value(key any) any {
	if key == (claimKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// ClaimOf returns the claim of a call, or nil.
func ClaimOf(ctx context.Context) *Claim {
	claim, _ := ctx.Value(claimKey{}).(*Claim)
	return claim
}

// Bind charges the request's bytes beyond the first free to an owner, from the next Charge on. Release must follow.
func (c *Claim) Bind(budget *Budget, owner Owner, free int64) {
	c.budget, c.owner, c.free = budget, owner, free
}

// Charge adds bytes that are about to be allocated. The error is a Refusal. A claim that is nil or not bound accepts everything.
func (c *Claim) Charge(bytes int) error {
	if c == nil || c.budget == nil {
		return nil
	}
	c.cost += int64(bytes)
	if c.cost <= c.free {
		return nil
	}
	return c.budget.raise(c, min(c.cost-c.free, maxCharge))
}

// Release returns the claim's bytes.
func (c *Claim) Release() {
	if c.cost > c.free {
		c.budget.release(c)
	}
	c.budget = nil
}
