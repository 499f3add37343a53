package contact

import (
	"context"
	"slices"
	"time"
)

// A Sync costs the controllers about the same whether it has news of one job or of fifty. So a Sync that is wanted waits while the
// node is about to have more to say, and the jobs of a busy node move through their stages together.
const (
	// batchDelay is the least time between two Syncs, if the second is caused by a local change.
	batchDelay = 3 * time.Millisecond
	// maxBatchWait bounds the wait, and with it the delay of an order or a report on a node that launches without a pause.
	maxBatchWait = 250 * time.Millisecond
	// maxReportWait bounds the wait for the answer to a Sync with reports, which comes once they are committed. A Sync that
	// overtook it would put the reports into the log again, just when the controllers are slow.
	maxReportWait = 400 * time.Millisecond
	// holdShare bounds both waits by that part of the hold time too, so that short leases are renewed in time.
	holdShare = 8
)

// batch is a Sync that is wanted and has not been sent.
type batch struct {
	isWanted bool
	// notBefore and notAfter are on the clock of Config.Now.
	notBefore, notAfter time.Duration
}

// want asks for a Sync after at least a delay. Of several requests the earliest counts.
func (l *syncLoop) want(delay time.Duration) {
	earliest := l.cfg.Now() + max(0, delay)
	latest := earliest + min(maxBatchWait, l.newest.hold/holdShare)
	if l.batch.isWanted {
		earliest = min(earliest, l.batch.notBefore)
		latest = min(latest, l.batch.notAfter)
	}
	l.batch = batch{isWanted: true, notBefore: earliest, notAfter: latest}
}

// sendIfDue sends the wanted Sync unless it should wait. It returns when to look again, or nil if nothing waits.
func (l *syncLoop) sendIfDue(ctx context.Context) <-chan time.Time {
	if !l.batch.isWanted {
		return nil
	}
	if wait := l.batchWait(); wait > 0 {
		return time.After(wait)
	}
	l.sendNext(ctx)
	return nil
}

func (l *syncLoop) batchWait() time.Duration {
	now := l.cfg.Now()
	if now < l.batch.notBefore {
		return l.batch.notBefore - now
	}
	if l.newest.hasReports && slices.Contains(l.inFlight, l.newest) {
		return l.newest.sentAt + min(maxReportWait, l.newest.hold/holdShare) - now
	}
	if l.hooks.NewsExpectedFor == nil {
		return 0
	}
	return min(l.batch.notAfter-now, l.hooks.NewsExpectedFor())
}
