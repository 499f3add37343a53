package node

import "time"

// Bounds of the agent. The packages under node/internal have their own.
const (
	// defaultLease is the lease assumed until a controller has told the cluster's.
	defaultLease = 10 * time.Second
	// maxReports bounds the journal's lines in one Sync, because reports go through Raft.
	maxReports = 1000
	// repeatAfter is the time after which an acknowledged report is sent again if it is still asked for. Answers in flight are younger.
	repeatAfter = 5 * time.Second
	// maxPasses bounds the passes of one reconciliation, which takes a handful. More is a bug, and is logged.
	maxPasses = 64
	// progressDelay keeps a short prolog or the start of a cached image silent. It is below the shortest prepare
	// timeout, which progress suspends.
	progressDelay = 500 * time.Millisecond
	// appendRetryMin and appendRetryMax bound the back-off while the journal cannot be written.
	appendRetryMin = 250 * time.Millisecond
	appendRetryMax = 10 * time.Second
	// faultTimeout bounds the wait for the journal when a job's command reports a fault.
	faultTimeout = 10 * time.Second
	// stuckAfter is how long processes that sleep in the kernel are waited for before a step or an attempt ends without them.
	// A broken driver or file system must not keep a job completing forever.
	stuckAfter = time.Minute
	// retryPause is the pause before a cleanup or a call to a supervisor is tried again.
	retryPause = 500 * time.Millisecond
	// forceAfter is how long beyond the grace a supervisor may take to end its step before it is killed: a hung one must not keep the node.
	forceAfter = 20 * time.Second
	// leftoverTimeout bounds one hunt for leftovers; it is repeated until none is left.
	leftoverTimeout = 10 * time.Second
	// reserveBytes is the journal space set aside for a step before it is prepared, so that its end can be recorded on a full disk.
	reserveBytes = 32 << 10
	// limitSlack is the difference from which a supervisor is told that its time limit was set before the step's start was known.
	// Signals before the limit need only be accurate to a second.
	limitSlack = 100 * time.Millisecond
)
