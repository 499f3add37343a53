package node

import "time"

// Bounds of the agent. The packages under node/internal have their own.
const (
	// defaultLease is the lease assumed until a controller has told the cluster's.
	defaultLease = 10 * time.Second
	// maxReports bounds the journal's lines in one Sync.
	maxReports = 1000
	// repeatAfter is the time after which an acknowledged report is sent again if it is still asked for.
	repeatAfter = 5 * time.Second
	// maxPasses bounds the passes of one reconciliation.
	maxPasses = 64
	// defaultPrepareTimeout bounds a prepare until a controller has told the cluster's.
	defaultPrepareTimeout = 60 * time.Second
	// appendRetryMin and appendRetryMax bound the back-off while the journal cannot be written.
	appendRetryMin = 250 * time.Millisecond
	appendRetryMax = 10 * time.Second
	// commandTimeout bounds one request to a supervisor.
	commandTimeout = 10 * time.Second
	// pingInterval is the silence after which a supervisor is asked whether it lives; one that does not answer is continued, and killed
	// pingAfterContinue later.
	pingInterval      = 10 * time.Second
	pingAfterContinue = time.Minute
	// stuckAfter is how long processes that sleep in the kernel are waited for before a step or an attempt ends without them.
	stuckAfter = time.Minute
	// attachRetry is the pause before a supervisor that lives but does not answer is tried again.
	attachRetry = 500 * time.Millisecond
	// forceAfter is how long beyond the grace a supervisor may take to end its step before it is killed; forceAgain is
	// the pause before that is done again; deadlineSlack is the same for a lease deadline, which knows no grace.
	forceAfter    = 20 * time.Second
	forceAgain    = 10 * time.Second
	deadlineSlack = 500 * time.Millisecond
	// leavePoll is the pause between looks whether the supervisor of an earlier placement has left.
	leavePoll = 5 * time.Millisecond
	// leftoverTimeout bounds one hunt for leftovers; it is repeated until none is left.
	leftoverTimeout = 10 * time.Second
	// reserveBytes is the space in the journal set aside for a step before it is prepared.
	reserveBytes = 32 << 10
	// portMin and portMax bound rendezvous ports: below the range from which the kernel takes ports by itself.
	portMin, portMax = 20000, 31999
	// portTries bounds the search for a free one.
	portTries = 200
	// defaultPrologTimeout bounds each program around a task unless the cluster sets another bound.
	defaultPrologTimeout = 300 * time.Second
	// limitSlack is the difference from which a supervisor is told that its time limit was set before the step's start was known.
	limitSlack = 100 * time.Millisecond
	// tellAgain is the pause before the log says again why a step is not over.
	tellAgain = time.Minute
	// maxLastWords bounds what is told of a failed task's standard error, as the protocol does; lastWordsTimeout the reading of it.
	maxLastWords = 1024
	// maxBeginning is more than Muster's own line at the beginning of an attempt has, which is not told: a path and a reason are in it.
	maxBeginning     = 8 << 10
	lastWordsTimeout = 2 * time.Second
	// maxSentence bounds a sentence in a report, in bytes.
	maxSentence = 1000
)
