package agents

import "github.com/muster-hpc/muster/fsm"

// Bounds of the agents' calls.
const (
	// maxReportBytes bounds the reports of one command, so that it fits a log entry.
	maxReportBytes = 128 << 10
	// maxCheckpointReports bounds the checkpoints in one command. Each makes Apply read the job's whole ledger. A command that outlasts
	// its Sync is not acknowledged, so the agent would send it again and again, faster than the controllers apply it.
	maxCheckpointReports = 16
	// maxConditions bounds the conditions of one Sync, as the protocol says.
	maxConditions = 64
	// maxReports bounds the reports of one Sync.
	maxReports = 1000
	// maxPeers bounds the nodes of a peer book. A sample of that size errs less than once in 10,000.
	maxPeers = 256
	// bookSpacing is the least time between two books for each node of the cluster. A book costs 10 KB per agent; all at once would delay Syncs.
	bookSpacing = fsm.PeerBookSpacing
	// maxQuestions bounds the silent nodes of one attempt that its other nodes are asked about; the first unreachable one ends the attempt.
	// maxFindings bounds the answers of one node, and mostAsked the attempts of which the silent nodes are remembered.
	maxQuestions = 16
	maxFindings  = 1000
	mostAsked    = 1024
	// scatterAbove is the cluster size from which Syncs that were answered together are held for different times, to break their lockstep.
	scatterAbove = 256
	// beatBatch bounds the beats of one message to the leader. 10,000 nodes need three messages.
	beatBatch = 4096
)
