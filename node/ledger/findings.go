package ledger

import (
	"context"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

func (a Attempt) spec() *apiv1.JobSpec { return a.Order.GetJob().GetSpec() }

// findingKey tells findings apart as the controllers do, who keep one of each kind and response for an attempt.
type findingKey struct {
	kind     apiv1.FindingKind
	response apiv1.Response
}

func (a Attempt) keyOf(kind apiv1.FindingKind) findingKey {
	return findingKey{kind, policy.ResponseTo(a.spec(), kind)}
}

// tellFinding reports what the node has acted on, or would have. The evidence must name no path.
func (b *book) tellFinding(ctx context.Context, a Attempt, finding *apiv1.Finding) {
	key := a.keyOf(finding.Kind)
	if b.toldFindings[key] {
		return
	}
	report := &logv1.TaskReport{JobId: a.job(), Fence: a.Order.GetFence(), Event: &logv1.TaskReport_Finding{Finding: finding}}
	_, b.toldFindings[key] = b.k.cfg.Report(ctx, report)
	b.k.cfg.Changed()
}
