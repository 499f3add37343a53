package progress

import "time"

const (
	// lastLaps is for how many training steps in a row a rank must finish last before that is reported. Some rank is always last.
	lastLaps = 20
	// lateFactor: it must be so many times as late as the last but one, and late by a lateShare-th of the step's time.
	lateFactor = 3
	lateShare  = 20
)

// Straggler is a rank that steadily finishes training steps after all others of its node. The others may well wait for it.
type Straggler struct {
	// Rank of the task.
	Rank uint32
	// Behind is how long after the first it was in the last step.
	Behind time.Duration
}

// lap is who finished the present training step when, among the ranks of one node.
type lap struct {
	step                uint64
	began, second, last time.Duration
	rank                uint32
	heard               int
	// length is how long the lap before took.
	length time.Duration
	// slow was the last in so many laps in a row.
	slow uint32
	row  int
	said bool
}

// hear takes in that a rank finished a step; ranks is the number of those known. It returns a straggler once.
func (l *lap) hear(now time.Duration, rank uint32, step uint64, ranks int) *Straggler {
	switch {
	case step > l.step:
		l.length = now - l.began
		l.step, l.began, l.second, l.last, l.rank, l.heard = step, now, now, now, rank, 1
		return nil
	case step < l.step || step == 0:
		return nil // told late, or not at all
	}
	l.second, l.last, l.rank = l.last, now, rank
	if l.heard++; l.heard < ranks || ranks < 3 { // of two, one is always the last
		return nil
	}
	behind, others := l.last-l.began, l.second-l.began
	if behind < lateFactor*others || behind*lateShare < l.length || l.row > 0 && l.slow != rank {
		l.row, l.said = 0, false
		return nil
	}
	l.slow = rank
	if l.row++; l.row < lastLaps || l.said {
		return nil
	}
	l.said = true
	return &Straggler{Rank: rank, Behind: behind}
}
