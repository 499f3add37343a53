package storage

import (
	"context"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Hindrance is an outage whose end the node cannot observe. Its condition expires instead.
type Hindrance struct {
	// Reason is the text of the condition, and decides its code.
	Reason string
	// Lasts is how long the condition stays after a job last ran into the outage; at most forgetAfter.
	Lasts time.Duration
}

// NewFault returns a fault without a node condition. The job is retried on any node.
func NewFault(message string) *Fault {
	return &Fault{Report: &apiv1.StorageFault{Message: Printable(message)}}
}

// Hinder returns a fault with a node condition, which keeps the job off this node. message is for the job's user.
func (m *Monitor) Hinder(h Hindrance, message string) *Fault {
	end := time.Now().Add(h.Lasts)
	found := outage{subject: h.Reason, reason: h.Reason}
	fault := NewFault(message)
	fault.Report.Code = m.raise(found, "read the waiting job's reason; the condition expires by itself",
		func(context.Context) bool { return time.Now().After(end) })
	return fault
}
