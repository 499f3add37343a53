package resumecheck

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// IsStandIn reports whether a scan has found no new save, but the copy of an older one that holds the place of a checkpoint such as
// last.ckpt while that is set aside. Entering the copy would keep the checkpoint from ever returning.
func IsStandIn(found *apiv1.Checkpoint, ledger []*apiv1.Checkpoint) bool {
	isDisplaced := func(c *apiv1.Checkpoint) bool {
		return c.Path == found.Path && c.AsidePath != "" && found.ModifyTime.AsTime().Before(c.ModifyTime.AsTime())
	}
	isSource := func(c *apiv1.Checkpoint) bool { return c.Path != found.Path && !c.Pruned && c.Bytes == found.Bytes }
	return slices.ContainsFunc(ledger, isDisplaced) && slices.ContainsFunc(ledger, isSource)
}
