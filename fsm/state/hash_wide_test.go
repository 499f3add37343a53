package state

import (
	"slices"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// wideRecords returns an attempt and a step on so many nodes, with every field set.
func wideRecords(nodes uint32) (*apiv1.Attempt, *apiv1.Step) {
	attempt, step := &apiv1.Attempt{}, &apiv1.Step{}
	fill(attempt.ProtoReflect())
	fill(step.ProtoReflect())
	for number := range nodes {
		attempt.Prepared = append(attempt.Prepared, &apiv1.PreparedNode{Node: number, Address: "10.0.0.1"})
		attempt.Kept = append(attempt.Kept, &apiv1.Leftover{Node: number})
	}
	step.Prepared = attempt.Prepared
	return attempt, step
}

func TestRememberedFieldsLeaveTheHashAsItIs(t *testing.T) {
	attempt, step := wideRecords(wideNodes)
	other, otherStep := wideRecords(2 * wideNodes)
	changes := []func(){
		func() {},
		func() { attempt.Kept = append(slices.Clone(attempt.Kept), &apiv1.Leftover{Node: 999}) },
		func() { attempt.Kept = attempt.Kept[1:] },
		func() { attempt.Kept = attempt.Kept[:3] },
		func() { attempt.Kept = nil },
		func() { attempt.Placement, step.Placement = nil, &apiv1.Placement{Epochs: []uint32{1}} },
		func() { attempt, step = other, otherStep },
		func() {
			attempt, step = &apiv1.Attempt{Prepared: attempt.Prepared}, &apiv1.Step{Prepared: step.Prepared}
		},
	}
	wide := &wideHasher{hasher: &hasher{}}
	for i, change := range changes {
		attempt, step = CopyAttempt(attempt), CopyStep(step)
		change()
		for _, omitText := range []bool{i%2 == 1, i%2 == 0} { // The next change meets what was remembered last.
			wide.omitText = omitText
			plain := &hasher{omitText: omitText}
			if wide.attempt(attempt) != plain.attempt(attempt) || wide.step(step) != plain.step(step) {
				t.Errorf("the hashes differ after change %d, omitText %t", i, omitText)
			}
		}
	}
}

func TestAReportDoesNotEncodeAllNodesAgain(t *testing.T) {
	attempt, step := wideRecords(4096)
	wide := &wideHasher{hasher: &hasher{}}
	wide.attempt(attempt)
	wide.step(step)
	wide.buf = nil // It grows to the longest encoding.
	attempt = CopyAttempt(attempt)
	attempt.Kept = append(slices.Clone(attempt.Kept), &apiv1.Leftover{Node: 5000})
	wide.attempt(attempt)
	wide.step(step)
	if encoded := cap(wide.buf); encoded > 4096 {
		t.Errorf("%d bytes were encoded", encoded)
	}
}
