package rpc

// MaxLogPieceBytes bounds the output that one ReadLog returns; a row of docs/limits.md.
const MaxLogPieceBytes = 1 << 20

// Reasons why a job's output is not returned.
const (
	// ReasonLogMissing: the output file does not exist on the agent's node.
	ReasonLogMissing = "LOG_MISSING"
	// ReasonLogUnreadable: the agent cannot read the file with the rights of the job's owner.
	ReasonLogUnreadable = "LOG_UNREADABLE"
	// ReasonLogUnavailable: no node that the controller asked could read the output.
	ReasonLogUnavailable = "LOG_UNAVAILABLE"
)
