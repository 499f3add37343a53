package node

import "time"

// Bounds of the agent; each is a row of docs/limits.md.
const (
	// defaultLease is the lease assumed until a controller has told the cluster's.
	defaultLease = 10 * time.Second
	// joinRetryMin and joinRetryMax bound the back-off between joins.
	joinRetryMin = 50 * time.Millisecond
	joinRetryMax = 2 * time.Second
	// joinTimeout bounds one join.
	joinTimeout = 5 * time.Second
	// syncSlack is the silence beyond the hold after which another controller is asked. It is doubled, up to syncSlackMost, each time that
	// all of them were too slow in turn, and halved by each answer: asking again what is only slow makes it slower.
	syncSlack     = time.Second
	syncSlackMost = 4 * time.Second
	// syncLate is for how long after that its answer is still taken.
	syncLate = 3 * time.Second
	// syncSpacing is the least time between two Syncs that local changes cause, so that changes travel together.
	syncSpacing = 3 * time.Millisecond
	// readySoon is how long the Sync that follows an order to prepare waits for news: that it is done would overtake it.
	readySoon = 30 * time.Millisecond
	// syncRetryMin and syncRetryMax bound the back-off once every controller has failed.
	syncRetryMin = 50 * time.Millisecond
	syncRetryMax = time.Second
	// idleSpacing is the least time between Syncs that controllers answer at once with nothing.
	idleSpacing = 100 * time.Millisecond
	// warmEvery is how often a second controller is asked, which keeps a connection to it open.
	warmEvery = 25 * time.Second
	// maxOutstanding bounds Syncs without an answer.
	maxOutstanding = 4
	// maxReports bounds the journal's lines in one Sync.
	maxReports = 1000
	// maxSent bounds the sending times remembered for grants.
	maxSent = 64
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
	// pulseEvery is the silence after which a supervisor is asked whether it lives; one that does not answer is continued, and killed
	// pulsePatience later.
	pulseEvery    = 10 * time.Second
	pulsePatience = time.Minute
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
