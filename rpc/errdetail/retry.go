package errdetail

import (
	"context"
	"math/rand/v2"
	"time"
)

// ReasonNoQuorum is rpc.ReasonNoQuorum. Package rpc explains all reasons.
const ReasonNoQuorum = "NO_QUORUM"

// One of these ends the message of a request that no controller has answered.
const (
	NoEffectSuffix      = "; the request had no effect"
	UnknownEffectSuffix = "; the request may or may not have taken effect: check before you repeat it"
)

// IsTransient reports whether a reason means "not now" or "not here".
func IsTransient(reason string) bool {
	switch reason {
	case "NOT_LEADER", "NO_LEADER", ReasonNoQuorum, "BEHIND", "SUPERSEDED", "QUARANTINED", "OUTCOME_UNKNOWN", "SHUTTING_DOWN", "BUSY",
		"DISK_FULL", "NOT_BOOTSTRAPPED":
		return true
	}
	return false
}

// HadNoEffect reports whether a reason makes it certain that the answering controller has proposed nothing, and that another try
// may succeed.
func HadNoEffect(reason string) bool {
	switch reason {
	case "NOT_LEADER", "NO_LEADER", ReasonNoQuorum, "QUARANTINED", "NOT_BOOTSTRAPPED", "TOKEN_EXPIRED", "SUPERSEDED", "UNAUTHENTICATED":
		return true
	}
	return false
}

// IsThrottled reports whether a call was refused by the limit on a user's calls per second. Such a call has had no effect, and may be
// repeated with the same request id.
func IsThrottled(err error) bool {
	detail := Of(err)
	return detail.GetReason() == "BUSY" && detail.GetRetryAfterMs() > 0
}

// minRetryDelay keeps many throttled callers of one user from spinning on hints of a millisecond.
const minRetryDelay = 20 * time.Millisecond

// RetryDelay returns how long to wait before a throttled call is repeated: the refusal's hint, and up to a quarter more, so that the
// callers who got the same hint do not return together.
func RetryDelay(err error) time.Duration {
	hint := max(minRetryDelay, time.Duration(Of(err).GetRetryAfterMs())*time.Millisecond)
	return hint + rand.N(hint/4)
}

// AwaitRetry waits until a throttled call may be repeated. It returns false at once if err is no such refusal, or if the wait would end
// after giveUp or after the deadline of ctx.
func AwaitRetry(ctx context.Context, err error, giveUp time.Time) bool {
	if !IsThrottled(err) {
		return false
	}
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline && deadline.Before(giveUp) {
		giveUp = deadline
	}
	delay := RetryDelay(err)
	if delay > time.Until(giveUp) {
		return false
	}
	select {
	case <-time.After(delay):
		return true
	case <-ctx.Done():
		return false
	}
}
