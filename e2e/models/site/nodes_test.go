package site

import (
	"fmt"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

// All nodes are alike, and every job takes whole nodes.
const (
	nodeCPUs, nodeGPUs, nodeMemoryMB = 8, 8, 1024
	blockSize                        = 4
	feature                          = "fast"
)

// node is a machine with its agent.
type node struct {
	spec          *apiv1.NodeSpec
	number, epoch uint32
	instance      *apiv1.Instance
	boots         int
	sequence      uint64
	isDead        bool
	// actual is what it has prepared.
	actual []*nodev1.ActualAttempt
}

func (w *world) startNodes(count int) {
	w.nodes = []*node{nil}
	for i := range count {
		name := fmt.Sprint("n", i+1)
		n := &node{spec: &apiv1.NodeSpec{
			Name: name, AgentAddress: name + ":1", TaskAddress: name, Cpus: nodeCPUs, MemoryMb: nodeMemoryMB,
			Block: fmt.Sprint("rack", i/blockSize), Features: []string{feature},
		}}
		for index := range uint32(nodeGPUs) {
			n.spec.Gpus = append(n.spec.Gpus, &apiv1.Gpu{Index: index, Type: "h100"})
		}
		w.nodes = append(w.nodes, n)
		w.boot(n)
	}
}

func (w *world) anyNode() *node { return oneOf(w, w.nodes[1:]...) }

// boot joins a node with a new boot id. Like an agent, it tries again if the leader still waits for its former self.
func (w *world) boot(n *node) {
	n.boots++
	request := &nodev1.JoinRequest{Spec: n.spec, Instance: &apiv1.Instance{BootId: fmt.Sprint(n.spec.Name, "-", n.boots), Nonce: "1"}}
	join, _, _ := w.leader.Join(w.view, request, w.now)
	if join == nil {
		w.after(busyTick, func() { w.repair(n) })
		return
	}
	result := w.commit(controller, join)
	n.number, n.epoch, n.instance = result.NodeNumber, result.NodeEpoch, request.Instance
	n.sequence, n.actual, n.isDead = 0, nil, false
	w.leader.Joined(result, n.instance, w.now)
	w.report(n, &logv1.Command{Op: &logv1.Command_ReportHealth{ReportHealth: &logv1.ReportHealth{
		Node: n.number, Epoch: n.epoch, Instance: n.instance, Tested: true,
	}}})
	w.syncNodes()
	w.stayBusy(2 * time.Minute) // It gets witnesses.
}

// kill lets a node die. The staff repair it within days.
func (w *world) kill(n *node) {
	if n.isDead {
		return
	}
	w.tell("%s dies", n.spec.Name)
	w.counts["dead nodes"]++
	for a := range w.view.NodeAttempts(n.number) {
		w.save(w.jobs[a.JobId], false)
	}
	n.isDead = true
	for d := 5 * time.Second; d < busyTick; d += 5 * time.Second {
		w.after(d, func() {})
	}
	w.stayBusy(7 * time.Minute)
	boots := n.boots
	w.after(w.between(time.Hour, 3*day), func() {
		if n.boots == boots {
			w.repair(n)
		}
	})
}

// repair returns a node to service, whatever keeps it out.
func (w *world) repair(n *node) {
	if n.isDead {
		w.tell("%s boots", n.spec.Name)
		w.boot(n)
	}
	if record := w.view.Node(n.number); !n.isDead && (record.Drain || record.State != apiv1.NodeState_NODE_STATE_UP) {
		w.tell("%s is resumed", n.spec.Name)
		w.updateNode(n, &apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}})
	}
}

func (w *world) updateNode(n *node, request *apiv1.UpdateNodesRequest) {
	request.Names = []string{n.spec.Name}
	w.try(root, &logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: request}}})
}

// syncNodes renews the leases. That takes two rounds after skipped time, so that the leader sees a recent grant echoed.
func (w *world) syncNodes() {
	for range 2 {
		beats := make([]*peerv1.Beat, 0, len(w.nodes))
		for _, n := range w.nodes[1:] {
			if !n.isDead {
				beats = append(beats, n.nextBeat(w.view.Node(n.number)))
			}
		}
		refused := w.leader.Hear(w.view, beats, w.now)
		w.leader.Grant(beats, refused, w.now)
		if len(refused) > 0 {
			w.violate(sanity, nil, "the leader takes the live nodes %v for lost", refused)
		}
	}
}

func (n *node) nextBeat(record *apiv1.Node) *peerv1.Beat {
	n.sequence++
	beat := &peerv1.Beat{
		Node: n.number, Epoch: n.epoch, Instance: n.instance, Sequence: n.sequence, LastGrant: n.sequence - 1, Actual: n.actual,
		Witnesses: &nodev1.WitnessReport{},
	}
	if sets := record.WitnessSets; len(sets) > 0 {
		beat.Witnesses.Confirmed = sets[len(sets)-1].Version
	}
	return beat
}

func (w *world) answerAsWitness(name string, _ *nodev1.InspectRequest, answer func(*nodev1.InspectResponse, time.Time)) {
	if n := w.nodes[w.view.NodeByName(name).Number]; !n.isDead {
		answer(&nodev1.InspectResponse{Instance: n.instance, LeftMs: -time.Hour.Milliseconds()}, w.now)
		return
	}
	answer(nil, w.now)
}

// report commits a node's command. It is published later, together with those of other nodes, which saves time.
func (w *world) report(n *node, command *logv1.Command) {
	if !n.isDead {
		w.apply(&apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: n.spec.Name}, command)
	}
}

func (w *world) reportTask(n *node, report *logv1.TaskReport) {
	w.report(n, &logv1.Command{Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{
		Node: n.number, Epoch: n.epoch, Instance: n.instance, Reports: []*logv1.TaskReport{report},
	}}})
}
