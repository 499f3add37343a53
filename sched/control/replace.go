package control

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

const (
	// replaceSettle is how long the first node that could not prepare waits for others that can't either: they are replaced at once.
	replaceSettle = time.Second
	// placementsMost is the most placements of one attempt: a job that no node can prepare must not go through the cluster.
	placementsMost = 4
	// replaceTries is how often a replacement of the same nodes is proposed; it is refused when somebody else took the free node.
	replaceTries = 3
)

// unprepared are the nodes of an attempt that failed to prepare it, and those that are not ready yet.
func (g *launchBarrier) unprepared(v *fsm.View, key workKey, w *waiting, nodes []uint32) (failed []*apiv1.UnpreparedNode, unready []uint32) {
	marks := map[uint32]*apiv1.UnpreparedNode{}
	for _, mark := range slices.Backward(v.Attempt(key.job, key.attempt).GetUnprepared()) { // A node's first mark counts.
		marks[mark.Node] = mark
	}
	for _, n := range nodes {
		if mark := marks[n]; mark != nil {
			failed = append(failed, mark)
		} else if g.readinessOf(key, w, n) == nil {
			unready = append(unready, n)
		}
	}
	return failed, unready
}

// replaceFailedNodes decides about an attempt of which some nodes could not prepare: others take their place, or it ends. nil and when to look
// again while others may fail still.
func (g *launchBarrier) replaceFailedNodes(v *fsm.View, key workKey, w *waiting, nodes []uint32, at time.Time, timeout time.Duration) (*logv1.Command, time.Duration) {
	failed, unready := g.unprepared(v, key, w, nodes)
	if w.failedAt.IsZero() {
		w.failedAt = at
	}
	late := at.Sub(w.timeoutStart()) >= timeout
	if wait := w.failedAt.Add(replaceSettle).Sub(at); wait > 0 && len(unready) > 0 && !late {
		return nil, wait
	}
	leave := make([]uint32, 0, len(failed))
	for _, u := range failed {
		leave = append(leave, u.Node)
	}
	place := &logv1.Place{}
	if late && len(unready) > 0 {
		leave = append(leave, unready...)
		place.Unprepared, place.Sentence = g.blameworthy(v, unready), g.describeLateNodes(v, key, w, unready, timeout)
	}
	if cmd := g.replace(v, key, w, len(nodes), leave, place); cmd != nil {
		return cmd, 0
	}
	reportsDue := g.r.began.Add(liveness.TimingOf(v).Lease)
	if g.r.isCold && at.Before(reportsDue) && len(g.r.unavailableNodes()) > 0 {
		return nil, replaceSettle // A free node may not have reported since the outage.
	}
	sentence := failed[0].Sentence
	if more := len(failed) - 1; more > 0 {
		sentence += fmt.Sprintf(" (and %d more nodes could not prepare)", more)
	}
	return failLaunchCommand(key, w, sentence, failed[0].Node), 0
}

// replaceSilentNodes is a placement of an attempt without the nodes that fell silent or lost their agent while it prepares, nil if there are none, or no
// others. Nothing is charged to them. No silent node is replaced while too many are silent.
func (g *launchBarrier) replaceSilentNodes(v *fsm.View, key workKey, w *waiting, nodes []uint32) *logv1.Command {
	var gone map[uint32]bool
	if !g.r.nodes.IsMassOutage() {
		gone = g.r.nodes.SilentNodes()
	}
	if key.isStep || len(gone)+len(g.agentsAway) == 0 {
		return nil
	}
	var leave []uint32
	for _, n := range nodes {
		if gone[n] || g.agentsAway[n] {
			leave = append(leave, n)
		}
	}
	if len(leave) == 0 {
		return nil
	}
	return g.replace(v, key, w, len(nodes)+1, leave, &logv1.Place{}) // also all of them: it is not the job that silences them
}

// replace fills in a placement of the same attempt without the nodes that leave, nil if there is none or there were too many.
func (g *launchBarrier) replace(v *fsm.View, key workKey, w *waiting, nodes int, leave []uint32, place *logv1.Place) *logv1.Command {
	j, a := v.Job(key.job), v.Attempt(key.job, key.attempt)
	if j == nil || a == nil || len(leave) >= nodes || w.fence.Placement >= placementsMost || w.replacing >= replaceTries {
		return nil
	}
	g.spares.Follow(v)
	r := mirror.Replacement(v, j, a)
	for _, n := range leave {
		r.Leave = append(r.Leave, sched.NodeID(n))
	}
	for n := range g.r.unavailableNodes() {
		r.Avoid[sched.NodeID(n)] = true
	}
	for n := range g.r.promises() {
		r.Avoid[sched.NodeID(n)] = true
	}
	for n := range g.taken {
		r.Avoid[n] = true
	}
	p, ok := g.spares.View().Replace(r)
	if !ok {
		return nil
	}
	w.replacing++
	for _, group := range p.Groups {
		for _, n := range group.Nodes {
			g.taken[n] = true
		}
	}
	place.JobId, place.Attempt, place.PlacementNumber = key.job, key.attempt, w.fence.Placement+1
	place.Placement, place.Spares, place.Partition = mirror.Placement(p.Groups, p.Epochs), mirror.Placement(p.Spares, p.SpareEpochs), p.Partition
	place.Reservation = a.Reservation
	putScriptNodeFirst(v, place.JobId, place.Placement)
	place.Placement, place.GroupOfNode = launch.PackPlacement(v, place.Placement)
	return &logv1.Command{Op: &logv1.Command_Place{Place: place}}
}

// describeLateNodes says which nodes did not get ready in time.
func (g *launchBarrier) describeLateNodes(v *fsm.View, key workKey, w *waiting, late []uint32, timeout time.Duration) string {
	var names []string
	for _, n := range late[:min(namedNodes, len(late))] {
		names = append(names, v.Node(n).GetSpec().GetName())
	}
	who := "node " + names[0]
	if len(late) > 1 {
		who = "nodes " + strings.Join(names, ", ")
		if more := len(late) - len(names); more > 0 {
			who += fmt.Sprintf(" and %d more", more)
		}
	}
	return fmt.Sprintf("%s did not become ready within %v (prepare_timeout_ms)%s", who, timeout, g.describeAwaited(v, key, w, late[0]))
}

// failLaunchCommand is the command that ends an attempt which could not be launched.
func failLaunchCommand(key workKey, w *waiting, sentence string, fault uint32) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{
		JobId: key.job, Fence: w.fence, Failure: apiv1.FailureClass_FAILURE_CLASS_LAUNCH, Sentence: sentence, FaultNode: fault}}}
}
