package ageing

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/pool/lifecycle"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

const (
	preparing = apiv1.AttemptState_ATTEMPT_STATE_PREPARING
	running   = apiv1.AttemptState_ATTEMPT_STATE_RUNNING
	ending    = apiv1.AttemptState_ATTEMPT_STATE_ENDING
	ended     = apiv1.AttemptState_ATTEMPT_STATE_ENDED

	cpuNodes, gpuNodes = 16, 24
	checkpointEvery    = 20 * time.Minute
)

// node is a model of a machine and its agent.
type node struct {
	spec          *apiv1.NodeSpec
	number, epoch uint32
	instance      *apiv1.Instance
	isUp          bool
	sequence      uint64
	prepared      []*nodev1.ActualAttempt
	// power and outcome are the power state of a pool's node, and the provider's answer in that state.
	power   *apiv1.NodePower
	outcome lifecycle.Outcome
}

func (n *node) principal() *apiv1.Principal {
	return &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: n.spec.Name}
}

type attemptKey struct{ job, number uint32 }

type attemptProgress struct {
	placement uint32
	state     apiv1.AttemptState
}

func newNode(shape *apiv1.NodeShape, name string) *node {
	spec := pools.ShapeSpec(shape, name)
	spec.AgentAddress, spec.TaskAddress = name+":1", name
	return &node{spec: spec}
}

func (w *world) startNodes() {
	for record := range w.view.Nodes() { // So far only the pool's nodes have records.
		n := newNode(poolConfig.Shape, record.Spec.Name)
		n.number, n.power = record.Number, record.Power
		w.nodes[n.number] = n
	}
	var fixed []*node
	for i := range cpuNodes {
		fixed = append(fixed, newNode(&apiv1.NodeShape{Cpus: 16, MemoryMb: 64 << 10}, fmt.Sprint("cpu", i+1)))
	}
	for i := range gpuNodes {
		fixed = append(fixed, newNode(&apiv1.NodeShape{Cpus: 64, MemoryMb: 512 << 10, Gpus: 8, GpuType: "h100"}, fmt.Sprint("gpu", i+1)))
	}
	for _, n := range fixed {
		w.boot(n)
	}
	w.every(3*time.Hour, func() { w.crash(fixed[w.rng.IntN(len(fixed))]) })
}

// boot joins a node with a new boot id, and passes its health checks.
func (w *world) boot(n *node) {
	n.instance = &apiv1.Instance{BootId: w.uniqueName("boot"), Nonce: "1"}
	n.isUp, n.sequence, n.prepared = true, 0, nil
	join := &logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{Spec: n.spec, Instance: n.instance, TakesOver: true}}}
	w.propose(controller, join, func(result *logv1.Result) {
		w.requireAccepted(join, result)
		n.number, n.epoch = result.NodeNumber, result.NodeEpoch
		w.nodes[n.number] = n
		w.leader.Joined(result, n.instance, w.now())
	})
	w.commit()
	w.propose(n.principal(), &logv1.Command{Op: &logv1.Command_ReportHealth{ReportHealth: &logv1.ReportHealth{
		Node: n.number, Epoch: n.epoch, Instance: n.instance, Tested: true,
	}}}, nil)
}

// crash proposes what the leader does about a dead node. An operator brings the node back half an hour later.
func (w *world) crash(n *node) {
	w.commit()
	n.isUp = false
	const message = "the node does not answer"
	for a := range w.view.NodeAttempts(n.number) {
		w.propose(controller, &logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{
			JobId: a.JobId, Fence: a.Fence, Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, Sentence: message,
			FaultNode: n.number, FaultTime: timestamppb.New(w.now()),
		}}}, mayBeRefused)
	}
	w.propose(controller, &logv1.Command{Op: &logv1.Command_LoseNode{LoseNode: &logv1.LoseNode{Node: n.number, Epoch: n.epoch, Sentence: message}}}, nil)
	w.propose(controller, &logv1.Command{Op: &logv1.Command_FenceNode{FenceNode: &logv1.FenceNode{Node: n.number, Epoch: n.epoch, PoweredOff: true}}}, mayBeRefused)
	w.commit()
	w.after(30*time.Minute, func() {
		w.boot(n)
		w.propose(root, &logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{
			Names: []string{n.spec.Name}, Change: &apiv1.UpdateNodesRequest_Resume{Resume: true},
		}}}}, mayBeRefused)
	})
}

// followChanges lets the nodes do what the state asks of them.
func (w *world) followChanges(since *apiv1.Revision) {
	changes, ok := w.view.ChangedSince(since)
	if !ok {
		w.t.Fatalf("the changes since %v are not known", since)
	}
	for change := range changes {
		if change.Kind == state.ChangeAttempt {
			w.followAttempt(w.view.Attempt(change.Job, change.Attempt))
		}
		if change.Kind == state.ChangeNode {
			w.followPower(change.Node)
		}
	}
}

func (w *world) followAttempt(a *apiv1.Attempt) {
	if a == nil {
		return
	}
	key, progress := attemptKey{a.JobId, a.Number}, attemptProgress{a.Fence.Placement, a.State}
	known, isKnown := w.attempts[key]
	if known == progress {
		return
	}
	w.attempts[key] = progress
	switch a.State {
	case preparing:
		w.prepare(a)
	case running:
		w.run(a)
	case ending:
		for _, number := range a.Unaccounted {
			w.report(w.nodes[number], a, &logv1.TaskReport{Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}})
		}
	case ended:
		delete(w.attempts, key)
		if isKnown {
			w.events["attempts ended by "+a.Failure.String()]++
		}
	}
}

func (w *world) isInState(job uint32, fence *apiv1.Fence, want apiv1.AttemptState) bool {
	a := w.view.Attempt(job, fence.Attempt)
	return a.GetState() == want && a.Fence.Placement == fence.Placement
}

func (w *world) firstNode(a *apiv1.Attempt) *node { return w.nodes[a.Placement.Groups[0].Nodes[0]] }

// prepare tells the leader that the nodes of an attempt are ready.
func (w *world) prepare(a *apiv1.Attempt) {
	var beats []*peerv1.Beat
	for _, group := range a.Placement.Groups {
		for _, number := range group.Nodes {
			n := w.nodes[number]
			actual := &nodev1.ActualAttempt{JobId: a.JobId, Fence: a.Fence, State: nodev1.WorkState_WORK_STATE_PREPARED, Address: n.spec.Name}
			if n == w.firstNode(a) {
				actual.Steps = []*nodev1.ActualStep{{StepId: fsm.BatchStep, State: nodev1.WorkState_WORK_STATE_PREPARED}}
				if best := checkpoint.Candidates(w.view.Ledger(a.JobId), nil); len(best) > 0 {
					actual.Resume = &logv1.ResumeCheck{Path: best[0].Path, ManifestHash: best[0].ManifestHash}
				}
			}
			n.prepared = slices.DeleteFunc(n.prepared, func(p *nodev1.ActualAttempt) bool { return !w.isInState(p.JobId, p.Fence, preparing) })
			n.prepared = append(n.prepared, actual)
			n.sequence++
			beats = append(beats, &peerv1.Beat{Node: number, Epoch: n.epoch, Instance: n.instance, Sequence: n.sequence, Actual: slices.Clone(n.prepared)})
		}
	}
	w.leader.Hear(w.view, beats, w.now())
}

// run ends an attempt's script within its time limit. One script in twenty fails. Jobs that recover automatically save checkpoints.
func (w *world) run(a *apiv1.Attempt) {
	spec := w.view.Job(a.JobId).Spec
	if a.Resume != nil {
		w.events[eventResumed]++
	}
	if spec.Reservation != "" {
		w.events[eventReserved]++
	}
	length := time.Duration(w.rng.Uint32N(a.TimeLimitS)) * time.Second
	exit := &apiv1.TaskExit{Count: 1}
	if w.rng.IntN(20) == 0 {
		exit.Code = 1
	}
	w.after(length, func() {
		if w.isInState(a.JobId, a.Fence, running) {
			w.report(w.firstNode(a), a, &logv1.TaskReport{Event: &logv1.TaskReport_StepEnded{StepEnded: &logv1.StepEnded{
				StepId: fsm.BatchStep, Exits: []*apiv1.TaskExit{exit}, ExecTime: a.StartTime,
				ElapsedMs: uint64(w.now().Sub(a.StartTime.AsTime()).Milliseconds()),
			}}})
		}
	})
	if spec.AutomaticRecovery {
		w.saveCheckpoints(a)
	}
}

func (w *world) saveCheckpoints(a *apiv1.Attempt) {
	w.after(checkpointEvery, func() {
		if !w.isInState(a.JobId, a.Fence, running) {
			return
		}
		step := uint64(w.elapsed / tick)
		w.propose(controller, &logv1.Command{Op: &logv1.Command_CommitCheckpoint{CommitCheckpoint: &logv1.CommitCheckpoint{Checkpoint: &apiv1.Checkpoint{
			JobId: a.JobId, Fence: a.Fence, Step: step, Path: fmt.Sprintf("/ckpt/%d/step-%d", a.JobId, step),
			ManifestHash: fmt.Sprintf("%064x", step), SaveMs: 5000, ModifyTime: timestamppb.New(w.now()),
		}}}}, mayBeRefused)
		w.saveCheckpoints(a)
	})
}

func (w *world) report(n *node, a *apiv1.Attempt, report *logv1.TaskReport) {
	if !n.isUp {
		return
	}
	report.JobId, report.Fence = a.JobId, a.Fence
	w.propose(n.principal(), &logv1.Command{Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{
		Node: n.number, Epoch: n.epoch, Instance: n.instance, Reports: []*logv1.TaskReport{report},
	}}}, nil)
}
