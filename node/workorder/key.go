package workorder

import (
	"cmp"
	"fmt"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Key names one placement of one attempt.
type Key struct {
	Job                uint32
	Incarnation        uint64
	Attempt, Placement uint32
}

// NewKey returns the key of a job's attempt under a fence.
func NewKey(job uint32, fence *apiv1.Fence) Key {
	return Key{job, fence.GetIncarnation(), fence.GetAttempt(), fence.GetPlacement()}
}

// KeyOf returns the key of the attempt that an order is for.
func KeyOf(order *nodev1.DesiredAttempt) Key { return NewKey(order.GetJob().GetId(), order.GetFence()) }

// Fence returns the fence of the placement.
func (k Key) Fence() *apiv1.Fence {
	return &apiv1.Fence{Incarnation: k.Incarnation, Attempt: k.Attempt, Placement: k.Placement}
}

// Label returns JOB.ATTEMPT.STEP, which names a step in the log and on disk.
func (k Key) Label(step uint32) string { return fmt.Sprintf("%d.%d.%d", k.Job, k.Attempt, step) }

// Find returns the order for an attempt; nil if there is none.
func Find(orders []*nodev1.DesiredAttempt, key Key) *nodev1.DesiredAttempt {
	for _, order := range orders {
		if KeyOf(order) == key {
			return order
		}
	}
	return nil
}

// CompareFences orders fences: by incarnation, attempt, placement.
func CompareFences(a, b *apiv1.Fence) int {
	return cmp.Or(cmp.Compare(a.GetIncarnation(), b.GetIncarnation()),
		cmp.Compare(a.GetAttempt(), b.GetAttempt()),
		cmp.Compare(a.GetPlacement(), b.GetPlacement()))
}
