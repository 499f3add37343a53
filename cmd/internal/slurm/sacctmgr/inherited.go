package sacctmgr

import (
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// effectiveUserLimits returns the per-user limits in force for an association: each is its own, or that of the nearest account
// above that sets it. m is nil for the account's own association.
func (c *call) effectiveUserLimits(a *apiv1.Account, m *apiv1.Membership) *apiv1.Limits {
	nearestFirst := []*apiv1.Limits{m.GetLimits()}
	for above := range c.lineage(a) {
		nearestFirst = append(nearestFirst, above.UserLimits)
	}
	effective := &apiv1.Limits{}
	for _, limits := range slices.Backward(nearestFirst) {
		proto.Merge(effective, limits)
	}
	return effective
}

// qosWithNormal returns the stored QOS, preceded by "normal" if that is not stored: jobs and lists can always name it.
func (c *call) qosWithNormal() []*apiv1.Qos {
	if c.qos(normalQos) != nil {
		return c.have.Qos
	}
	return slices.Concat([]*apiv1.Qos{{Name: normalQos, Description: "Normal QOS default"}}, c.have.Qos)
}
