package ledger

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// reportable returns the checkpoints of a scan that the controllers may be told of. otherUsers has the paths that another user owns.
//
// It leaves out what is plainly another job's. An order has no Retention if its job has no checkpoint options. Then it
// also leaves out weights that would outrank a full training state.
func (b *book) reportable(a Attempt, found []*apiv1.Checkpoint, otherUsers map[string]bool) []*apiv1.Checkpoint {
	// Some mounts show one owner for all files, so the owner counts only where it differs among checkpoints.
	ownersDiffer := len(otherUsers) < len(found) && !a.options().GetAcceptOlder()
	var own []*apiv1.Checkpoint
	isNamed, ofSibling := a.byElement(found)
	for i, c := range found {
		if isNamed[i] {
			c = proto.CloneOf(c)
			c.Origin = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN
		}
		isOthers := ofSibling[i] || (ownersDiffer && otherUsers[c.GetPath()])
		if !isOthers || b.isTold(c) {
			own = append(own, c)
		}
	}
	if a.Order.GetRetention().GetReportWeightsOnly() {
		return own
	}
	if !a.options().GetAcceptUnknown() { // these controllers would let a doubt replace the job's commit of the same path
		own = slices.DeleteFunc(own, func(c *apiv1.Checkpoint) bool { return c.GetVerdict() == unknown && !b.isTold(c) })
	}
	if best := checkpoint.Candidates(own, nil); len(best) > 0 && !best[0].GetWeightsOnly() {
		own = slices.DeleteFunc(own, func(c *apiv1.Checkpoint) bool {
			return c.GetWeightsOnly() && c.GetStep() >= best[0].GetStep() && c.GetStep() > 0 && !b.isTold(c)
		})
	}
	for _, c := range own {
		c.WeightsOnly = false // controllers that do not know the field would refuse the report
	}
	return own
}

// byElement returns which checkpoints to report as named after the job, and which to leave out as another array element's. Controllers that
// record origins are told everything while the numbering is unconfirmed: they know who ran. Older ones would resume from any of it.
func (a Attempt) byElement(found []*apiv1.Checkpoint) (own, others []bool) {
	if a.Order.GetRetention().GetReportWeightsOnly() {
		return checkpoint.ByElement(a.Order.GetJob(), found)
	}
	return make([]bool, len(found)), checkpoint.OfOtherElement(a.Order.GetJob(), found)
}

// isTold reports whether the controllers know of the path. Leaving it out of a scan would report it as gone.
func (b *book) isTold(c *apiv1.Checkpoint) bool {
	return b.known[c.GetPath()].GetVerdict() != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNSPECIFIED
}
