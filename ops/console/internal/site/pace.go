package site

import (
	"sync"
	"time"
)

// pauseHeader tells the script the least number of milliseconds before its next live update.
const pauseHeader = "Muster-Pause-Ms"

const (
	// updateSpacing is the controller's time between two live updates, once many tabs are open.
	// An update costs a few ms, so up to 33 tabs take 1 to 2 % of a core. Up to six tabs are not slowed.
	updateSpacing = 300 * time.Millisecond
	maxPacedPause = 10 * time.Second
)

// pacer spreads the live updates of all tabs over time, so that their cost does not grow with their number. The zero value is ready.
type pacer struct {
	mu sync.Mutex
	// nextFree is the earliest time that no tab has been given.
	nextFree time.Time
}

// reserve returns how long a tab should wait before its next update.
func (p *pacer) reserve(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	pause := min(max(p.nextFree.Sub(now), 0), maxPacedPause)
	p.nextFree = now.Add(pause + updateSpacing)
	return pause
}
