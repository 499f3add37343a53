package node

import (
	"path/filepath"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// keptWorkDirLevel is the feature level from which the files of a step stay in its working directory even if that is missing. The
// step then fails, as in Slurm.
const keptWorkDirLevel = 13

// needsWorkDir reports whether a step fails without its working directory dir, even if its output goes elsewhere. In /tmp, an
// --auto-resume job would miss its checkpoints, and save where no restart looks. A directory outside the job's own is the script's
// choice, and may be scratch space of one node.
func needsWorkDir(order *nodev1.DesiredAttempt, dir string) bool {
	spec := order.GetJob().GetSpec()
	hasAskedToResume := policy.Acts(spec, policy.Crash) && !spec.GetRecovery().GetIsPartitionDefault()
	below, err := filepath.Rel(spec.GetWorkDir(), dir)
	return order.GetFeatureLevel() >= keptWorkDirLevel && hasAskedToResume && err == nil && filepath.IsLocal(below)
}
