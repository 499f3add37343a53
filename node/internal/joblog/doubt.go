package joblog

import (
	"slices"
	"time"
)

const (
	// A NaN that may be quoted fails the job after silentDoubt if nothing follows it. Other output looks like a
	// program's start-up, which gets startUpDoubt to reach its first loss.
	silentDoubt, startUpDoubt = 30 * time.Second, 30 * time.Minute
)

// doubt holds back a NaN that comes before the attempt's first sound loss, because a script may print the end of an
// older log before it trains.
type doubt struct {
	// held has no Failure while nothing is in doubt.
	held  reading
	since time.Time
	// wasSound is set if any file had shown a sound loss by the last round.
	wasSound bool
}

// hold reports whether a reading's failure must wait.
func (d *doubt) hold(s reading) bool {
	if s.Failure == nil || !s.Failure.MayBeQuoted || d.wasSound {
		return false
	}
	d.held, d.since = s, time.Now()
	return true
}

// settle ends a round. It returns the held reading once that counts as a failure.
func (d *doubt) settle(files []*file, isLast bool) (_ reading, isDue bool) {
	isSound := func(f *file) bool { return !f.scanner.Good().Time.IsZero() }
	d.wasSound = d.wasSound || slices.ContainsFunc(files, isSound)
	if d.wasSound || d.held.Failure == nil {
		return reading{}, false
	}
	f, limit := d.held.file, startUpDoubt
	if f.scanner.EndsInStep() {
		limit = silentDoubt
	}
	hasStepEnded := f.hasEnded && f.isDone
	return d.held, isLast || hasStepEnded || time.Since(d.since) >= limit
}
