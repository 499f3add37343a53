package progress

import (
	"slices"
	"time"
)

const (
	// keptGaps lets the usual interval follow a change within three signs, and ignore two long pauses.
	keptGaps = 5
	// leastGap joins the signs of one step, which come from several ranks or lines.
	leastGap = time.Second
)

// pace is the usual time between an attempt's signs on this node.
type pace struct {
	// last is the time of the sign that ended the last gap; 0 if there was none.
	last time.Duration
	gaps []time.Duration
}

func (p *pace) hear(now time.Duration) {
	if p.last != 0 {
		if now-p.last < leastGap {
			return
		}
		p.gaps = append(p.gaps[max(0, len(p.gaps)-keptGaps+1):], now-p.last)
	}
	p.last = max(now, 1)
}

// usualS returns the median of the last gaps in seconds; 0 if there is none.
func (p *pace) usualS() uint32 {
	if len(p.gaps) == 0 {
		return 0
	}
	median := slices.Sorted(slices.Values(p.gaps))[len(p.gaps)/2]
	return uint32(median.Round(time.Second) / time.Second)
}
