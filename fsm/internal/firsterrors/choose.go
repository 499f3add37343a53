package firsterrors

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// These are the protocol's bounds.
	maxNodes, maxTextBytes, maxLocationBytes = 8, 512, 256
	// progressLagS is how late progress may be recorded. Nodes report it once a minute.
	progressLagS = 180
)

// Take returns a step's error after a node has reported one. Both may be nil.
func Take(known, reported *apiv1.ProgramError, node string) *apiv1.ProgramError {
	isBounded := len(reported.GetText()) <= maxTextBytes && len(reported.GetLocation()) <= maxLocationBytes
	hasValidName := reported.GetName() == "" || ruleName.MatchString(reported.Name)
	if weightOf(reported) == 0 || !isBounded || !hasValidName || !reported.Time.IsValid() {
		return known
	}
	e := proto.CloneOf(reported)
	if e.Nodes = nil; e.NodeCount > 0 {
		e.Nodes, e.NodeCount = []string{node}, 1
	}
	return merge(known, e)
}

const (
	weightOfRemark = iota + 1
	weightOfLostPeer
	weightOfSecondary
	weightOfTimeout
	weightOfCause
	weightOfFatalCause
	weightOfNodeError
)

// weightOf says how much an error explains; 0 for nil. A launcher may take longer to end than the peers of its failed
// worker do, so the time only decides between equal weights.
func weightOf(e *apiv1.ProgramError) int {
	switch e.GetKind() {
	case apiv1.ErrorKind_ERROR_KIND_NODE:
		return weightOfNodeError
	case apiv1.ErrorKind_ERROR_KIND_SERVICE, apiv1.ErrorKind_ERROR_KIND_SCRIPT, apiv1.ErrorKind_ERROR_KIND_UNCLEAR:
		if e.TaskFailed {
			return weightOfFatalCause
		}
		return weightOfCause
	case apiv1.ErrorKind_ERROR_KIND_TIMEOUT:
		return weightOfTimeout
	case apiv1.ErrorKind_ERROR_KIND_SECONDARY:
		if e.Name == "" { // No rule knows the line.
			return weightOfRemark
		}
		return weightOfSecondary
	case apiv1.ErrorKind_ERROR_KIND_PEER:
		return weightOfLostPeer
	}
	return 0
}

// IsCause reports whether an error, which may be nil, is more than the consequence of another.
func IsCause(e *apiv1.ProgramError) bool { return weightOf(e) >= weightOfCause }

// merge returns the error that explains more, with the nodes of both if they are of one kind. first may be nil.
func merge(first, other *apiv1.ProgramError) *apiv1.ProgramError {
	isEarlier := weightOf(other) == weightOf(first) && records.Later(first.Time, other.Time)
	if weightOf(other) > weightOf(first) || isEarlier {
		first, other = other, first
	}
	if first.Kind != other.GetKind() || other.NodeCount == 0 {
		return first
	}
	if first.NodeCount == 0 { // A shared file probably has a copy of the other's line.
		return other
	}
	merged := proto.CloneOf(first)
	merged.NodeCount += other.NodeCount
	for _, name := range other.Nodes {
		if slices.Contains(merged.Nodes, name) {
			merged.NodeCount--
		} else if len(merged.Nodes) < maxNodes {
			merged.Nodes = append(merged.Nodes, name)
		}
	}
	return merged
}

// OfAttempt returns the first error of an attempt that has ended; nil if it has none. failed is the step whose failure
// has ended it, or its script, or nil.
func OfAttempt(v *state.View, a *apiv1.Attempt, failed *apiv1.Step) *apiv1.ProgramError {
	wasStopped := slices.Contains([]apiv1.FailureClass{
		apiv1.FailureClass_FAILURE_CLASS_CANCELLED, apiv1.FailureClass_FAILURE_CLASS_REQUEUED,
		apiv1.FailureClass_FAILURE_CLASS_PREEMPTION,
	}, a.Failure)
	if v.Level() < level.FirstErrors || wasStopped {
		return nil
	}
	last := failed
	if failed.GetId() == state.BatchStep || failed == nil {
		last = v.LastStep(a.JobId, a.Number)
	}
	var ofTasks, ofScript *apiv1.ProgramError
	aside := FindBystanders(v, a)
	for step := range v.AttemptSteps(a.JobId, a.Number) {
		switch e := step.FirstError; {
		case e == nil || hasTrainedSince(a, e) || aside.Has(step):
		case step.Id == state.BatchStep:
			if !aside.isFarewell(e) {
				ofScript = e
			}
		case step.Id == last.GetId() || !hasEndedBefore(step, last): // A script may start a step for each node.
			ofTasks = merge(ofTasks, e)
		}
	}
	// The script's output has the lines of all nodes, and does not say whose they are.
	first := cmp.Or(ofTasks, ofScript)
	if a.FaultNode != "" && !IsCause(first) { // The other ranks have only noticed the failure of that node.
		return nil
	}
	return first
}

func hasEndedBefore(step, other *apiv1.Step) bool {
	return step.EndTime != nil && !records.Later(step.EndTime, other.GetCreateTime())
}

func hasTrainedSince(a *apiv1.Attempt, e *apiv1.ProgramError) bool {
	return a.Progress.GetStep() > 0 && a.Progress.LastTime.GetSeconds() > e.Time.GetSeconds()+progressLagS
}
