package clusterconfig

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// checkNetworkRules checks the settings one_fabric and block_sizes.
func checkNetworkRules(s *apiv1.Settings) *apiv1.ErrorDetail {
	if _, isKnown := apiv1.FabricRule_name[int32(s.GetOneFabric())]; !isKnown {
		return txn.Refuse("CONFIGURATION_INVALID", "settings.one_fabric", "one_fabric is %d; write always or with_switches", int32(s.OneFabric))
	}
	if err := fabric.CheckBlockSizes(s.GetBlockSizes()); err != nil {
		return txn.Refuse("CONFIGURATION_INVALID", "settings.block_sizes", "%s", err.Error())
	}
	if len(s.GetBlockSizes()) > 1 && !slices.ContainsFunc(s.Switches, (*apiv1.Switch).GetBlock) {
		return txn.Refuse("CONFIGURATION_INVALID", "settings.block_sizes",
			"larger block sizes group the blocks in the order of the topology, which lists none; list the blocks there, or give only one size")
	}
	return nil
}
