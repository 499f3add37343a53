package node

import (
	"context"
	"log/slog"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/contact"
	"github.com/muster-hpc/muster/node/internal/membership"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ErrNotAdmitted is wrapped by the error of Run when no controller will ever admit the agent as it is.
var ErrNotAdmitted = contact.ErrNotAdmitted

// ErrRemoved is wrapped, beside ErrNotAdmitted, when an operator has removed the node from the cluster.
var ErrRemoved = contact.ErrRemoved

// ReadCluster returns the cluster that the node with an agent directory belongs to, and its current controllers. The record is
// empty if the node has not joined one.
func ReadCluster(dir string) (*nodev1.ClusterRecord, error) { return membership.ReadCluster(dir) }

// join returns when a controller has admitted the node, or none will.
func (a *Agent) join(ctx context.Context) error {
	a.mu.Lock()
	applicant := contact.Applicant{
		Spec: a.cfg.Spec, Instance: a.instance, HighestJob: a.highestJob,
		Lease: a.control.leaseLength(), Rebooted: a.rebooted, WasAdmitted: a.control.joins > 0, Reboot: a.followRebootOrder,
		Removed: a.withdrawFromPeers,
	}
	a.mu.Unlock()
	admission, err := a.client.Join(ctx, applicant)
	if err != nil {
		return err
	}
	a.applyAdmission(admission)
	return nil
}

// rejoinIfAsked is contact.Hooks.RejoinIfAsked.
func (a *Agent) rejoinIfAsked(ctx context.Context) (rejoined bool, err error) {
	a.mu.Lock()
	asked := a.control.rejoin
	a.mu.Unlock()
	if !asked {
		return false, nil
	}
	return true, a.join(ctx)
}

// applyAdmission leaves all work on the node as it is. The next Sync asks for the complete orders.
func (a *Agent) applyAdmission(admission contact.Admission) {
	res := admission.Response
	a.mu.Lock()
	c := &a.control
	sameIdentity := c.joins > 0 && c.number == res.GetNumber() && c.epoch == res.GetEpoch() && c.cluster == res.GetClusterName()
	c.joins++
	c.number, c.epoch, c.cluster = res.GetNumber(), res.GetEpoch(), res.GetClusterName()
	c.settings, c.joinLevel = res.GetSettings(), res.GetFeatureLevel()
	c.level = c.joinLevel
	a.observer().SettingsChanged(c.settings)
	c.holds, c.rejoin, c.withdrawn = nil, false, false
	if membership.CompareRevisions(res.GetRevision(), c.seen) > 0 {
		c.seen = res.GetRevision()
	}
	a.beginRunLog(res.GetRevision(), a.members.Record().GetName() == "" && a.highest == 0 && len(a.attempts) == 0)
	a.noteIncarnation(a.members.Apply(membership.Response{
		Address: admission.Address, ClusterName: c.cluster, Position: res.GetPosition(), Members: res.GetMembers(),
	}))
	a.health.site.Configure(c.settings, c.cluster)
	a.peerBook.Update(nil, c.settings)
	a.mu.Unlock()

	a.members.Save()
	if err := a.extensionFile.MarkJoined(); err != nil {
		a.log.Error("this node can neither ask its witnesses nor be one; check the disk of the agent's directory and restart the agent", "err", err)
	}
	a.rebooter.Reset()
	level := slog.LevelInfo
	if sameIdentity {
		level = slog.LevelDebug
	}
	a.log.Log(context.Background(), level, "joined", "number", res.GetNumber(), "epoch", res.GetEpoch(), "cluster", res.GetClusterName())
	if a.cfg.Joined != nil {
		a.cfg.Joined(res)
	}
}

// highestJob returns the highest job id that the node has seen.
func (a *Agent) highestJob() uint32 {
	a.mu.Lock()
	defer a.mu.Unlock()
	for key := range a.attempts {
		a.highest = max(a.highest, key.job)
	}
	return a.highest
}

// networksLevel is the feature level from which controllers keep NodeSpec.other_addresses. The agent may not import package fsm.
const networksLevel = 10

// fenceDelayLevel is that for NodeSpec.delays_fencing.
const fenceDelayLevel = 12

// specWasCut reports whether the node must join again: the feature level of its last join dropped a part of its specification that the
// current level keeps.
func specWasCut(spec *apiv1.NodeSpec, joinLevel, currentLevel uint32) bool {
	hasReached := func(level uint32) bool { return joinLevel < level && currentLevel >= level }
	return describesFabric(spec) && hasReached(fabricLevel) || spec.CanReboot != nil && hasReached(rebootLevel) ||
		len(spec.OtherAddresses) > 0 && hasReached(networksLevel) || spec.DelaysFencing && hasReached(fenceDelayLevel)
}
