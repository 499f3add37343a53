package gang

import (
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// CheckIMEXChannel refuses a placement that needs an IMEX channel while all are taken. The planner tries the job again.
func CheckIMEXChannel(v *state.View, p *logv1.Place) *apiv1.ErrorDetail {
	if _, available := ChooseIMEXChannel(v, p.JobId, p); available {
		return nil
	}
	return txn.Refuse("IMEX_CHANNELS_TAKEN", txn.JobSubject(p.JobId),
		"all IMEX channels of the nodes for job %d belong to other jobs; raise the driver's NVreg_ImexChannelCount", p.JobId)
}

// ChooseIMEXChannel chooses the IMEX channel of a checked placement: one that no other job has on its nodes or in their NVLink clusters.
// It is 0 if the placement gets none, and available is false if it needs one and none is free.
//
// Channel 0 is never given out: the driver and sites create it as the channel that all users share.
func ChooseIMEXChannel(v *state.View, job uint32, p *logv1.Place) (channel uint32, available bool) {
	if v.Level() < level.IMEXChannels {
		return 0, true
	}
	nodes, count := imexNodes(v, p.Placement)
	if count < 2 {
		return 0, true
	}
	taken := takenIMEXChannels(v, job, nodes)
	for _, attempt := range []uint32{p.Attempt, p.Attempt - 1} {
		if own := v.Attempt(job, attempt).GetImexChannel(); own != 0 && own < count && !taken[own] {
			return own, true
		}
	}
	// Beginning at the job's id leaves a channel unused for as long as possible after its job has ended.
	usable := uint64(count - 1)
	for i := range usable {
		if candidate := uint32((uint64(job)-1+i)%usable) + 1; !taken[candidate] {
			return candidate, true
		}
	}
	return 0, false
}

// imexNodes returns the nodes on which a placement has GPUs, and the number of channels that all of them offer. That is 0 if one
// offers none: its tasks would use the site's shared channel, and could not reach tasks that have another.
func imexNodes(v *state.View, p *apiv1.Placement) (nodes []*apiv1.Node, count uint32) {
	for _, g := range p.GetGroups() {
		if shape.Count(g.GpuMask) == 0 {
			continue
		}
		for _, number := range g.Nodes {
			n := v.Node(number)
			offered := n.Spec.GetImexChannels()
			if offered == 0 {
				return nil, 0
			}
			if count == 0 || offered < count {
				count = offered
			}
			nodes = append(nodes, n)
		}
	}
	return nodes, count
}

// takenIMEXChannels returns the channels of other jobs on the nodes and in their NVLink clusters. An attempt holds its channel
// on a node until that node has confirmed cleanup.
func takenIMEXChannels(v *state.View, job uint32, nodes []*apiv1.Node) map[uint32]bool {
	taken := map[uint32]bool{}
	addChannelsOn := func(n *apiv1.Node) {
		for a := range v.NodeAttempts(n.Number) {
			if a.JobId != job {
				taken[a.ImexChannel] = true
			}
		}
	}
	clusters := map[string]bool{}
	for _, n := range nodes {
		if cluster := nvlinkCluster(n); cluster != "" {
			clusters[cluster] = true
		} else {
			addChannelsOn(n)
		}
	}
	if len(clusters) == 0 {
		return taken
	}
	for n := range v.Nodes() {
		if len(n.Owners) > 0 && clusters[nvlinkCluster(n)] {
			addChannelsOn(n)
		}
	}
	return taken
}

// nvlinkCluster is a node's NVLink domain without the clique: cliques can be joined while jobs run, and an IMEX domain can span several.
func nvlinkCluster(n *apiv1.Node) string {
	cluster, _, _ := strings.Cut(n.Spec.GetNvlinkDomain(), ".")
	return cluster
}
