package clustertime

import (
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// Tolerance is the largest error at which a wall clock is used. Two opposite errors stay within a token's leeway.
	Tolerance = 15 * time.Second
	// holdFor is how long a confirmation counts. It ends because a host that holds a wrong time may be unable to connect and learn better.
	holdFor = 10 * time.Minute
	// setBackAfter is how long controllers must report an earlier time before the clock follows. A controller that was paused reports
	// an earlier time until it has asked the others.
	setBackAfter = 30 * time.Second
)

// confirmation ties the cluster's time to the boot-time clock.
type confirmation struct {
	// boot is the cluster's time at which the boot-time clock read zero. It has no monotonic reading.
	boot time.Time
	// uptime is when that was confirmed.
	uptime time.Duration
	// recordedNs is the state's time in nanoseconds since 1970 while that is ahead of the cluster's; otherwise 0.
	recordedNs int64
}

type clock struct {
	wall   func() time.Time
	uptime func() time.Duration
	last   atomic.Pointer[confirmation]
	// confirmed wakes Publish.
	confirmed chan struct{}
	// inherited stands in while last is nil.
	inherited atomic.Pointer[sharedFile]
}

var process = &clock{wall: time.Now, uptime: readUptime, confirmed: make(chan struct{}, 1)}

func readUptime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // every supported kernel has this clock
	return time.Duration(now.Nano())
}

// Now returns the cluster's time.
func Now() time.Time { return process.correct(time.Now()) }

// Offset returns what must be added to the wall clock to get the cluster's time; 0 within Tolerance.
func Offset() time.Duration {
	wall := time.Now()
	return process.correct(wall).Sub(wall)
}

// ToLocal makes a time of the cluster comparable with results of time.Now, also with those from before a step of the wall clock.
func ToLocal(t time.Time) time.Time {
	if process.last.Load() == nil || t.IsZero() {
		return t
	}
	wall := time.Now()
	return wall.Add(t.Sub(process.correct(wall)))
}

// FromLocal returns the cluster's time at which time.Now returned t.
func FromLocal(t time.Time) time.Time {
	if process.last.Load() == nil || t.IsZero() {
		return t
	}
	wall := time.Now()
	return process.correct(wall).Add(t.Sub(wall))
}

// Recorded returns the state's time while that is ahead of the cluster's, and otherwise the zero time. The state's time never goes
// back, so it stands still after the cluster's time was set back.
func Recorded() time.Time {
	if last := process.lastConfirmation(); last != nil && last.recordedNs != 0 {
		return time.Unix(0, last.recordedNs)
	}
	return time.Time{}
}

// Observe takes a reading of the cluster's time that is at most maxAge old, and the state's time if that is known.
func Observe(reading time.Time, maxAge time.Duration, stateTime time.Time) {
	process.observe(reading, maxAge, stateTime)
}

// lastConfirmation returns nil if there is none.
func (c *clock) lastConfirmation() *confirmation {
	last := c.last.Load()
	if file := c.inherited.Load(); last == nil && file != nil {
		return file.read(c.uptime())
	}
	return last
}

// held returns the time that follows from the last confirmation, and the age of that.
func (c *clock) held() (now time.Time, age time.Duration, isValid bool) {
	last := c.lastConfirmation()
	if last == nil {
		return time.Time{}, 0, false
	}
	uptime := c.uptime()
	age = uptime - last.uptime
	return last.boot.Add(uptime), age, age >= 0 && age < holdFor
}

func (c *clock) correct(wall time.Time) time.Time {
	if held, _, isValid := c.held(); isValid && held.Sub(wall).Abs() > Tolerance {
		return held
	}
	return wall
}

func (c *clock) observe(reading time.Time, maxAge time.Duration, stateTime time.Time) {
	now := reading.Round(0)
	earliest, latest := now.Add(-Tolerance), now.Add(maxAge).Add(Tolerance)
	agrees := func(t time.Time) bool { return !t.Before(earliest) && !t.After(latest) }
	wall := c.wall().Round(0)
	held, age, isValid := c.held()
	switch {
	case agrees(wall):
		now = wall
	case isValid && agrees(held):
		now = held
	case isValid && now.Before(held) && age < setBackAfter:
		return
	}
	uptime := c.uptime()
	next := &confirmation{boot: now.Add(-uptime), uptime: uptime}
	if stateTime.After(latest) {
		next.recordedNs = stateTime.UnixNano()
	}
	c.last.Store(next)
	select {
	case c.confirmed <- struct{}{}:
	default:
	}
}
