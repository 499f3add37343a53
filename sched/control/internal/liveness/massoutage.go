package liveness

import (
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Above the outage limit, silence more likely means that the controllers are cut off than that the nodes have failed. But a rack or a
// power feed does fail as a whole. Witnesses tell the two apart, and their proof does not rest on the limit.

// hasOutlastedPause reports whether a mass outage has lasted for an extension, which is the time that nodes get to reconnect.
func (t *Tracker) hasOutlastedPause(timing Timing, at time.Time) bool {
	return at.Sub(t.massOutageBegan) >= timing.extension()
}

// recoverInMassOutage acts on a node only if its witnesses confirm that it has self-fenced. A node that keeps its jobs running with
// their help is left to do so.
func (p *pass) recoverInMassOutage(n *absentNode) {
	hasOtherWork := false
	for a := range p.view.NodeAttempts(n.Number) {
		hasOtherWork = hasOtherWork || !selfFences(p.view, a)
		n.keepsExtensions = n.keepsExtensions || selfFences(p.view, a) && p.isLiveOn(a, n.Number)
	}
	isIdle := isUp(n.Node) && len(n.Owners) == 0
	if n.state != Expired || !n.hasSelfFencingWork && !isIdle || mayPollPeers(n.Node) || !p.hasEnoughWitnesses(n.Node) {
		return
	}
	if !p.inquire(n, true).hasSelfFenced || hasStaleWitnesses(p.view, n.Node) {
		return
	}
	n.state = SelfFenced
	if hasOtherWork { // It may still run, so the node is not declared lost.
		p.concludeSelfFencedWork(n)
		return
	}
	p.chooseCommands(n)
}

// hasEnoughWitnesses reports whether those in contact could confirm anything. Calling thousands of silent ones would only add load.
func (p *pass) hasEnoughWitnesses(n *apiv1.Node) bool {
	return !slices.ContainsFunc(n.WitnessSets, func(set *apiv1.WitnessSet) bool {
		unknown := 0
		for _, number := range set.Nodes {
			if witness := p.view.Node(number); p.isAbsent(witness) && !isPoweredOff(witness) {
				unknown++
			}
		}
		return unknown >= int(set.Quorum)
	})
}
