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
	// defaultPrepareTimeout bounds a prepare until a controller has told the cluster's.
	defaultPrepareTimeout = 60 * time.Second
	// appendRetryMin and appendRetryMax bound the back-off while the journal cannot be written.
	appendRetryMin = 250 * time.Millisecond
	appendRetryMax = 10 * time.Second
	// commandTimeout bounds one request to a supervisor.
	commandTimeout = 10 * time.Second
	// pingInterval is the silence after which a supervisor is pinged. One that does not answer is continued, in case it was stopped by
	// mistake, and killed pingAfterContinue later, because it enforces no limits.
	pingInterval      = 10 * time.Second
	pingAfterContinue = time.Minute
	// stuckAfter is how long processes that sleep in the kernel are waited for before a step or an attempt ends without them.
	// A broken driver or file system must not keep a job completing forever.
	stuckAfter = time.Minute
	// attachRetry is the pause before a supervisor that lives but does not answer is tried again.
	attachRetry = 500 * time.Millisecond
	// forceAfter is how long beyond the grace a supervisor may take to end its step before it is killed: a hung one must not keep the node.
	// forceAgain is the pause before the next kill; deadlineSlack is forceAfter for a lease deadline, when the job may restart elsewhere.
	forceAfter    = 20 * time.Second
	forceAgain    = 10 * time.Second
	deadlineSlack = 500 * time.Millisecond
	// leavePoll is the pause between looks whether the supervisor of an earlier placement has left.
	leavePoll = 5 * time.Millisecond
	// leftoverTimeout bounds one hunt for leftovers; it is repeated until none is left.
	leftoverTimeout = 10 * time.Second
	// reserveBytes is the journal space set aside for a step before it is prepared, so that its end can be recorded on a full disk.
	reserveBytes = 32 << 10
	// defaultPrologTimeout bounds each program around a task unless the cluster sets another bound.
	defaultPrologTimeout = 300 * time.Second
	// limitSlack is the difference from which a supervisor is told that its time limit was set before the step's start was known.
	// Signals before the limit need only be accurate to a second.
	limitSlack = 100 * time.Millisecond
	// tellAgain is the pause before the log says again why a step is not over.
	tellAgain = time.Minute
	// maxLastWords bounds what is reported of a failed task's standard error, as the protocol does.
	maxLastWords = 1024
	// maxBeginning is more than Muster's own line at the beginning of an attempt has, which is not told: a path and a reason are in it.
	maxBeginning = 8 << 10
	// lastWordsTimeout bounds the reading of that output, so that a hung file system does not delay the step's end.
	lastWordsTimeout = 2 * time.Second
	// maxSentence bounds a message in a report, in bytes, because reports go through Raft.
	maxSentence = 1000
)
