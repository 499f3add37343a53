package firsterrors

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has what an error says about nodes. Any user can print any line, so it binds only that user's own jobs.

// avoidS is how long a user's new jobs avoid a node. A node that stays bad then costs an array a few tasks an hour.
const avoidS = 3600

// FaultyNodes returns the nodes that an error, which may be nil, speaks against. size is the number of nodes that ran
// the program. Hardware does not fail on most of them at once, so such an error speaks against none.
func FaultyNodes(e *apiv1.ProgramError, size int) []string {
	isWidespread := int(e.GetNodeCount()) > min(max(1, size/2), maxNodes)
	if e.GetKind() != apiv1.ErrorKind_ERROR_KIND_NODE || isWidespread {
		return nil
	}
	return e.Nodes
}

// Describe says what an error of nodes is, without its text.
func Describe(e *apiv1.ProgramError, nodes string) string {
	return fmt.Sprintf("the job's output shows an error of node %s (%s)", nodes, e.Name)
}

// NewReport returns the entry for the history of a faulty node; nil if the user's last one still holds.
func NewReport(n *apiv1.Node, job *apiv1.Job, e *apiv1.ProgramError, now *timestamppb.Timestamp) *apiv1.NodeFault {
	uid := job.Owner.GetUid()
	stillHolds := func(f *apiv1.NodeFault) bool {
		return f.GetAvoidingUid() == uid && f.AvoidUntil.GetSeconds() > now.Seconds
	}
	if slices.ContainsFunc(n.Faults, stillHolds) {
		return nil
	}
	return &apiv1.NodeFault{
		Time: now, JobId: job.Id, Sentence: Describe(e, n.Spec.Name), Reported: true,
		AvoidingUid: &uid, AvoidUntil: &timestamppb.Timestamp{Seconds: now.Seconds + avoidS},
	}
}

// WasReported reports whether a job's output has spoken against a node since its last repair.
func WasReported(n *apiv1.Node) bool {
	return slices.ContainsFunc(n.Faults, func(f *apiv1.NodeFault) bool { return f.AvoidUntil != nil })
}

// CloseReports is for the copy of a node that is resumed or repaired. The reports stay in its history.
func CloseReports(n *apiv1.Node) {
	n.Faults = slices.Clone(n.Faults)
	for i, f := range n.Faults {
		if f.AvoidUntil != nil {
			n.Faults[i] = proto.CloneOf(f)
			n.Faults[i].AvoidUntil = nil
		}
	}
}
