package run

import (
	"context"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// AnnounceGrace announces or withdraws the grace period before a preemption. UNSUPPORTED by supervisors older than this verb.
func (h *Handle) AnnounceGrace(ctx context.Context, grace *supervisorv1.Grace) (*supervisorv1.StepState, error) {
	return h.call(ctx, &supervisorv1.Request{Verb: &supervisorv1.Request_Grace{Grace: grace}})
}
