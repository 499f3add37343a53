package jobreport

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// PartKind groups the parts of a job's time.
type PartKind int

// Kinds of parts.
const (
	Useful PartKind = iota
	Lost
	Overhead
	Waiting
)

// Part is one field of a TimeSplit.
type Part struct {
	Name, Meaning string
	Kind          PartKind
	// Amount has the unit of the split: milliseconds or device-seconds.
	Amount uint64
}

// Parts returns all parts of a split, in the order in which they are shown, and their total.
func Parts(split *apiv1.TimeSplit) (parts []Part, total uint64) {
	parts = []Part{
		{"useful", "training that was kept", Useful, split.GetUsefulMs()},
		{"recomputed", "training lost since the last checkpoint", Lost, split.GetRecomputedMs()},
		{"loading", "until the first progress report, or estimated from saves", Overhead, split.GetLoadingMs()},
		{"preparing", "node preparation", Overhead, split.GetPreparingMs()},
		{"detecting", "from a failure to its detection", Lost, split.GetDetectingMs()},
		{"deciding", "from detection to the next placement", Lost, split.GetDecidingMs()},
		{"replacing", "a replica group was stopped, by its share of the job", Lost, split.GetReplacingMs()},
		{"idle", "job held, or nothing running on its nodes", Waiting, split.GetIdleMs()},
		{"queued", "waiting for nodes", Waiting, split.GetQueuedMs()},
	}
	for _, part := range parts {
		total += part.Amount
	}
	return parts, total
}

// Sum adds up the parts of one kind.
func Sum(split *apiv1.TimeSplit, kind PartKind) uint64 {
	var sum uint64
	parts, _ := Parts(split)
	for _, part := range parts {
		if part.Kind == kind {
			sum += part.Amount
		}
	}
	return sum
}
