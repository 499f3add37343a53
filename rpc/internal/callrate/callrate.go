package callrate

import (
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// burstSeconds is the size of a bucket, and of the largest debt, in seconds of calls.
	// The burst covers a listing of a million jobs, and the longest wait is a third of a command's timeout.
	burstSeconds = 10
	// sweepPeriod is how often the buckets that are full again are forgotten, which bounds the memory by the users who call.
	sweepPeriod = time.Minute
)

// Limiter has the buckets of all users. The zero value is ready for use, and safe for concurrent use.
type Limiter struct {
	mu      sync.Mutex
	buckets map[uint32]*rate.Limiter
	// perSecond is the limit that the buckets were made for.
	perSecond uint32
	sweptAt   time.Time
}

// Admit takes a token for a call and returns 0, or else returns how long it takes until there is one. perSecond must not be 0.
func (l *Limiter) Admit(now time.Time, uid, perSecond uint32) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	bucket := l.bucketOf(now, uid, perSecond)
	if bucket.AllowN(now, 1) {
		return 0
	}
	missing := 1 - bucket.TokensAt(now)
	return max(time.Millisecond, time.Duration(missing/float64(perSecond)*float64(time.Second)))
}

// Charge takes further tokens for a call that was admitted. perSecond must not be 0.
func (l *Limiter) Charge(now time.Time, uid, perSecond uint32, calls int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	bucket := l.bucketOf(now, uid, perSecond)
	credit := int(bucket.TokensAt(now)) + bucket.Burst()
	// The library reserves at most one burst at a time.
	for left := min(calls, credit); left > 0; left -= bucket.Burst() {
		bucket.ReserveN(now, min(left, bucket.Burst()))
	}
}

func (l *Limiter) bucketOf(now time.Time, uid, perSecond uint32) *rate.Limiter {
	if perSecond != l.perSecond {
		l.buckets, l.perSecond = map[uint32]*rate.Limiter{}, perSecond
	}
	if now.Sub(l.sweptAt) >= sweepPeriod {
		maps.DeleteFunc(l.buckets, func(_ uint32, bucket *rate.Limiter) bool { return bucket.TokensAt(now) >= float64(bucket.Burst()) })
		l.sweptAt = now
	}
	bucket := l.buckets[uid]
	if bucket == nil {
		bucket = rate.NewLimiter(rate.Limit(perSecond), int(perSecond)*burstSeconds)
		l.buckets[uid] = bucket
	}
	return bucket
}
