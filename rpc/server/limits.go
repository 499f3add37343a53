package server

import (
	"time"

	"github.com/muster-hpc/muster/fsm"
)

// Bounds of the server.
const (
	compressMinBytes     = 4 << 10 // Muster's own clients ask for no compression: CPU costs more than the network.
	readHeaderTimeout    = 10 * time.Second
	idleTimeout          = 3 * time.Minute
	maxConcurrentStreams = 10_000 // That many agents can share one relay.
	// maxFrameBytes is what a client keeps as a buffer for each stream on which it sends.
	maxFrameBytes = 16 << 10

	// retryPause is the wait before a command is offered again while the leader has not changed.
	retryPause = 20 * time.Millisecond
	// silenceOfLeader ends a question to the leader that shares many callers, so that it is asked again.
	silenceOfLeader = 3 * time.Second
	// behindWait is how long a Sync or a read at a revision waits for this controller to catch up. Followers normally apply within 10 ms.
	behindWait = 250 * time.Millisecond

	// maxPartBytes bounds the encoded specs and blobs of one command; a log entry takes 256 KiB.
	maxPartBytes = 160 << 10
	// maxInlineBlobs bounds the blobs that travel inside a command instead of before it.
	maxInlineBlobs = 96 << 10
	// maxIDsPerCommand bounds the job ids of one command.
	maxIDsPerCommand = 20_000
	// maxReportBytes bounds the reports of one command, so that it fits a log entry.
	maxReportBytes = 128 << 10
	// maxCheckpointReports bounds the checkpoints in one command. Each makes Apply read the job's whole ledger. A command that outlasts
	// its Sync is not acknowledged, so the agent would send it again and again, faster than the controllers apply it.
	maxCheckpointReports = 16
	// maxConditions bounds the conditions of one Sync, as the protocol says.
	maxConditions = 64
	// maxReports bounds the reports of one Sync.
	maxReports = 1000
	// maxNames bounds names, job ids and values in one request, and so the memory of a call.
	maxNames = 100_000

	// hookTimeout and maxHooks bound the duration and the number of the site's submission programs, so that a stuck one cannot stop the cluster.
	hookTimeout = 5 * time.Second
	maxHooks    = 8
	// maxHookOutput bounds what is read of it.
	maxHookOutput = 1 << 20

	// stepPageBytes ends a page of ListJobs with all_steps after the job whose steps reach it.
	stepPageBytes = 8 << 20

	// watchBatch bounds the items of one message of a watch.
	watchBatch = 1000
	// watchPause is the shortest time between two messages of a watch, so that bursts are one message.
	watchPause = 10 * time.Millisecond
	// watchBeat is how often an idle watch says its revision and looks whether this controller still serves.
	watchBeat = time.Second

	// statusTimeout is how long another controller may take to report for GetCluster. A dead one must not delay the status.
	statusTimeout = 400 * time.Millisecond
	// noQuorumAfter is how long there may be no leader before the others are asked whether they are there: an election is over
	// by then. quorumCheck is how often they are asked.
	noQuorumAfter = 3 * time.Second
	quorumCheck   = 500 * time.Millisecond
	// behindEntries is how many entries a controller may lack before that is called trouble. Less is ordinary lag.
	behindEntries = 500
	// newLeaderWait is how long an answer to a change of members waits for the leader that it shows: two elections.
	newLeaderWait = 2 * time.Second
	// maxPeers bounds the nodes of a peer book. A sample of that size errs less than once in 10,000.
	maxPeers = 256
	// bookSpacing is the least time between two books for each node of the cluster. A book costs 10 KB per agent; all at once would delay Syncs.
	bookSpacing = fsm.PeerBookSpacing
	// maxQuestions bounds the silent nodes of one attempt that its other nodes are asked about; the first unreachable one ends the attempt.
	// maxFindings bounds the answers of one node, and mostAsked the attempts of which the silent nodes are remembered.
	maxQuestions = 16
	maxFindings  = 1000
	mostAsked    = 1024
	// maxCandidates bounds the checkpoints that an attempt may resume from, and those that are removed at a time, as the protocol says.
	// The job waits while they are verified.
	maxCandidates = 8
	// scatterAbove is the cluster size from which Syncs that were answered together are held for different times, to break their lockstep.
	scatterAbove = 256
	// beatBatch bounds the beats of one message to the leader. 10,000 nodes need three messages.
	beatBatch = 4096
	// announcePause and joinPause are the waits between tries.
	announcePause = 500 * time.Millisecond
	joinPause     = 300 * time.Millisecond
	// catchUpCheck is how often a joining controller looks whether it was added.
	catchUpCheck = 50 * time.Millisecond
)
