package serve

import (
	"github.com/muster-hpc/muster/node"
	"github.com/muster-hpc/muster/node/login"
)

// A Host that lacks one of these interfaces still compiles, so the real agents are checked here. cmd/muster-agent checks its wrappers.
var (
	_ gpuSampler         = (*node.Agent)(nil)
	_ userJobLister      = (*node.Agent)(nil)
	_ localCheckpointer  = (*node.Agent)(nil)
	_ sessionAdopter     = (*node.Agent)(nil)
	_ controllerFollower = (*node.Agent)(nil)
	_ restoreWitness     = (*node.Agent)(nil)
	_ restoreWitness     = (*login.Agent)(nil)
)
