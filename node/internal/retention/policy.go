package retention

import (
	"io/fs"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"
)

// sweepInterval is the time between sweeps while the node knows any attempt.
const sweepInterval = time.Minute

// Limits bound the finished items that are kept.
type Limits struct {
	Age   time.Duration
	Count int
	Bytes int64
}

// DefaultLimits leave time to read a step's output, and keep a script with thousands of steps from filling the disk.
var DefaultLimits = Limits{Age: time.Hour, Count: 1000, Bytes: 10 << 30}

// Item is a finished attempt, or a finished step of a live attempt.
type Item struct {
	Age   time.Duration
	Bytes int64
}

// Policy schedules sweeps: at intervals, and early when the number of items has grown by a tenth of the limit.
type Policy struct {
	limits Limits
	notify func()
	timer  *time.Timer
	// triggered is the only field that the timer's goroutine touches.
	triggered atomic.Bool
	// threshold is the number of items at which a sweep is due early.
	threshold int
}

// New returns a policy. notify is called from any goroutine when the owner should call IsDue; it must not block.
func New(limits Limits, notify func()) *Policy {
	return &Policy{limits: limits, notify: notify, threshold: limits.Count + limits.Count/10}
}

// Trigger makes a sweep due. It is safe for concurrent use.
func (p *Policy) Trigger() {
	p.triggered.Store(true)
	p.notify()
}

// IsDue reports whether the owner must sweep now and then call Swept. items counts live and finished ones.
func (p *Policy) IsDue(items int) bool {
	if items == 0 {
		return false
	}
	if p.triggered.Swap(false) {
		p.Stop()
		return true
	}
	p.startTimer()
	return items >= p.threshold
}

// Excess returns how many of the finished items, oldest first, must be removed.
func (p *Policy) Excess(oldestFirst []Item) int {
	var bytes int64
	for _, item := range oldestFirst {
		bytes += item.Bytes
	}
	for i, item := range oldestFirst {
		count := len(oldestFirst) - i
		if count <= p.limits.Count && bytes <= p.limits.Bytes && item.Age < p.limits.Age {
			return i
		}
		bytes -= item.Bytes
	}
	return len(oldestFirst)
}

// Swept schedules the next sweep. items is the number that are left.
func (p *Policy) Swept(items int) {
	p.threshold = max(p.limits.Count, items) + p.limits.Count/10
	if items > 0 {
		p.startTimer()
	}
}

// Stop stops the timer until the next call of IsDue or Swept.
func (p *Policy) Stop() {
	if p.timer != nil {
		p.timer.Stop()
		p.timer = nil
	}
}

func (p *Policy) startTimer() {
	if p.timer == nil {
		p.timer = time.AfterFunc(sweepInterval, p.Trigger)
	}
}

// DiskUsage returns the bytes that the regular files below dir occupy. Files that cannot be read are not counted.
func DiskUsage(dir string) int64 {
	var total int64
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			allocated := info.Sys().(*syscall.Stat_t).Blocks * 512 // output that was delivered is a hole
			total += min(info.Size(), allocated)
		}
		return nil
	})
	return total
}
