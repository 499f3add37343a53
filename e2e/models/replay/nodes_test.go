package replay

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

const checkName = "diagnostics"

// These follow from the default settings.
const (
	deadline  = 15 * time.Second
	extension = 2 * time.Minute
	killGrace = 5 * time.Second
)

// fleet has the models of the machines.
type fleet struct {
	// nodes is indexed by node number, from 1.
	nodes  []*node
	byName map[string]*node
	// lastSync is when they last synced. Until watchUntil the leader surveys every second, and until settledAt now and then.
	lastSync, watchUntil, settledAt time.Duration
	// isCutOff is set while the management network is down. extendedUntil is the end of the extensions that the nodes gave each other.
	isCutOff      bool
	extendedUntil time.Duration
	// unsent are the reports that wait for the network.
	unsent []proposal
}

type node struct {
	spec          *apiv1.NodeSpec
	number, epoch uint32
	instance      *apiv1.Instance
	powerCycles   int
	sequence      uint64
	fault         fault
	nature
	// isOff is set while it boots. hasFailedThorough is the last result of the thorough check.
	isOff, hasFailedThorough bool
	// repair is the last phase that it has followed.
	repair *apiv1.NodeRepair
	// isBeingTested is set while it runs its checks, and isInRepair from when the staff have noticed it.
	isBeingTested, isInRepair bool
	actual                    []*nodev1.ActualAttempt
}

func (n *node) isAlive() bool { return n.fault != deadNode && !n.isOff }

func (w *world) startNodes() {
	w.fleet.nodes, w.fleet.byName = []*node{nil}, map[string]*node{}
	for i := range *jobNodes + *spares + *freeNodes {
		name := fmt.Sprint("n", i+1)
		n := &node{spec: &apiv1.NodeSpec{
			Name: name, AgentAddress: name + ":1", TaskAddress: name, Cpus: 8, MemoryMb: 1 << 16, Block: fmt.Sprint("rack", i / *rackSize),
			CanReboot: new(true), OtherAddresses: []string{fmt.Sprintf("10.1.%d.%d", i/250, i%250+1)},
		}}
		w.fleet.nodes, w.fleet.byName[name] = append(w.fleet.nodes, n), n
		w.boot(n)
	}
}

// powerCycle switches a node off, and calls boot later. Muster and the staff may both do that, and the later one interrupts the boot of
// the earlier. Like a real agent, the node retries until it reaches the leader, and until the leader has missed its former agent.
func (w *world) powerCycle(n *node, takes time.Duration, boot func()) {
	n.isOff = true
	n.powerCycles++
	cycle := n.powerCycles
	var finish func()
	finish = func() {
		_, _, refusal := w.leader.Join(w.view, n.joinRequest(), w.now())
		switch {
		case n.powerCycles != cycle:
		case w.fleet.isCutOff, refusal.GetReason() == "NODE_NAME_TAKEN":
			w.after(deadline, finish)
		default:
			boot()
		}
	}
	w.after(takes, finish)
}

func (n *node) joinRequest() *nodev1.JoinRequest {
	return &nodev1.JoinRequest{Spec: n.spec, Instance: &apiv1.Instance{BootId: fmt.Sprint(n.spec.Name, "-", n.powerCycles), Nonce: "1"}}
}

// boot joins a node with a new boot id.
func (w *world) boot(n *node) {
	request := n.joinRequest()
	n.instance = request.Instance
	n.sequence, n.actual, n.isBeingTested, n.isOff = 0, nil, false, false
	join, _, refusal := w.leader.Join(w.view, request, w.now())
	if refusal != nil {
		w.t.Fatalf("after %v: %v", w.elapsed, refusal)
	}
	w.propose(controller, join, func(result *logv1.Result) {
		n.number, n.epoch = result.NodeNumber, result.NodeEpoch
		w.leader.Joined(result, n.instance, w.now())
	})
	w.commit()
	w.reportHealth(n, true, nil)
	w.fleet.settledAt = max(w.fleet.settledAt, w.elapsed+2*time.Minute) // It gets witnesses.
}

func (w *world) kill(n *node) {
	w.afflict(n, deadNode)
	w.fleet.watchUntil, w.fleet.settledAt = w.elapsed+deadline+5*time.Second, w.elapsed+7*time.Minute
}

// syncNodes renews the leases. After skipped time that takes two rounds, so that the leader sees a recent grant echoed.
func (w *world) syncNodes() {
	f := &w.fleet
	if f.isCutOff {
		return
	}
	w.proposed, f.unsent = append(w.proposed, f.unsent...), nil
	rounds := 1
	if w.elapsed-f.lastSync > busyTick {
		rounds = 2
	}
	f.lastSync = w.elapsed
	findings := w.probeSuspects()
	for range rounds {
		beats := make([]*peerv1.Beat, 0, len(f.nodes))
		for record := range w.view.Nodes() {
			if n := f.nodes[record.Number]; n.isAlive() {
				beats = append(beats, n.nextBeat(record, findings))
			}
		}
		refused := w.leader.Hear(w.view, beats, w.now())
		w.leader.Grant(beats, refused, w.now())
		if len(refused) > 0 {
			w.t.Fatalf("after %v the leader takes the live nodes %v for lost", w.elapsed, refused)
		}
	}
}

func (n *node) nextBeat(record *apiv1.Node, findings []*nodev1.PeerFinding) *peerv1.Beat {
	n.sequence++
	beat := &peerv1.Beat{
		Node: n.number, Epoch: n.epoch, Instance: n.instance, Sequence: n.sequence, LastGrant: n.sequence - 1, Actual: n.actual,
		Findings: findings, Witnesses: &nodev1.WitnessReport{},
	}
	if sets := record.WitnessSets; len(sets) > 0 {
		beat.Witnesses.Confirmed = sets[len(sets)-1].Version
	}
	return beat
}

func (w *world) probeSuspects() (findings []*nodev1.PeerFinding) {
	a := w.attempt()
	for _, number := range a.GetUnaccounted() {
		if n := w.fleet.nodes[number]; !n.isAlive() && w.view.Node(number).Suspect {
			findings = append(findings, &nodev1.PeerFinding{Node: number, Epoch: n.epoch, JobId: a.JobId, Fence: a.Fence})
		}
	}
	return findings
}

func (w *world) answerAsWitness(name string, _ *nodev1.InspectRequest, answer func(*nodev1.InspectResponse, time.Time)) {
	if n := w.fleet.byName[name]; n.isAlive() && !w.fleet.isCutOff {
		left := w.fleet.extendedUntil - w.elapsed - time.Millisecond
		answer(&nodev1.InspectResponse{Instance: n.instance, LeftMs: left.Milliseconds()}, w.now())
		return
	}
	answer(nil, w.now())
}

// cutManagementNetwork ends the job's tasks unless the nodes were told other addresses of their witnesses.
func (w *world) cutManagementNetwork() {
	f, run := &w.fleet, w.training.run
	f.isCutOff, f.watchUntil = true, w.elapsed+managementOutage+time.Minute
	if reachesWitnesses := len(outage.AgentAddresses(w.view.Node(1).Spec)) > 1; reachesWitnesses {
		f.extendedUntil = w.elapsed + managementOutage + extension
	} else {
		w.after(deadline, func() { w.selfFence(run) })
	}
	w.after(managementOutage, func() { f.isCutOff = false })
}

// followNodes has the nodes run the checks that the state asks for, and the staff notice those that are out of service.
func (w *world) followNodes(before *fsm.View) {
	changes, ok := w.view.ChangedSince(before.Revision())
	if !ok {
		w.t.Fatalf("the changes since %v are not known", before.Revision())
	}
	for change := range changes {
		if change.Kind != state.ChangeNode {
			continue
		}
		n, record := w.fleet.nodes[change.Node], w.view.Node(change.Node)
		if record.Untested && n.isAlive() && !n.isBeingTested {
			n.isBeingTested = true
			w.after(*checkTime, func() {
				n.isBeingTested = false
				w.reportHealth(n, true, nil)
			})
		}
		isOut, wasOut := record.Drain || record.State != apiv1.NodeState_NODE_STATE_UP, before.Node(n.number).GetDrain()
		if isOut && !wasOut && !n.isInRepair && n.fault == noFault {
			w.countSoundDrain(record)
		}
		w.followRepair(n, record)
		isLeftToMuster := record.Repair != nil && record.Repair.State != apiv1.NodeRepair_STATE_NEEDS_PERSON
		if isOut && !isLeftToMuster && !n.isInRepair {
			w.sendToRepair(n)
		}
	}
}

func (w *world) countSoundDrain(record *apiv1.Node) {
	switch {
	case w.isSuspectOfBuggyJob(record):
		w.outcome.soundSuspectedByOthers++
	case record.Repair.GetFault() == suspectFault:
		w.outcome.soundSuspected++
	default:
		w.outcome.soundDrained++
	}
}

// reportHealth reports the result of a check that has just run.
func (w *world) reportHealth(n *node, isTested bool, repair *apiv1.RepairResult) {
	report := &logv1.ReportHealth{Node: n.number, Epoch: n.epoch, Instance: n.instance, Tested: isTested, Repair: repair}
	if n.hasFailedThorough {
		report.Conditions = []*apiv1.Condition{{Owner: thoroughName, Code: "FAILED", Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED}}
	}
	if n.fault.isFoundByCheck() {
		report.Conditions = []*apiv1.Condition{{
			Owner: checkName, Code: "FAILED", Reason: string(n.fault), Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED,
			Since: timestamppb.New(w.now()), EndsWork: n.fault == liveCheck,
		}}
	}
	w.send(n, &logv1.Command{Op: &logv1.Command_ReportHealth{ReportHealth: report}})
}

func (w *world) reportTask(n *node, a *apiv1.Attempt, report *logv1.TaskReport) {
	report.JobId, report.Fence = a.JobId, a.Fence
	w.send(n, &logv1.Command{Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{
		Node: n.number, Epoch: n.epoch, Instance: n.instance, Reports: []*logv1.TaskReport{report},
	}}})
}

func (w *world) send(n *node, command *logv1.Command) {
	command.Principal = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: n.spec.Name}
	switch {
	case !n.isAlive():
	case w.fleet.isCutOff:
		w.fleet.unsent = append(w.fleet.unsent, proposal{command: command})
	default:
		w.proposed = append(w.proposed, proposal{command: command})
	}
}

// sendToRepair has the staff drain a node, and return it sound after the repair time.
func (w *world) sendToRepair(n *node) {
	n.isInRepair = true
	w.outcome.repairedByStaff++
	if n.fault == noFault {
		w.outcome.soundToStaff++
	}
	names := []string{n.spec.Name}
	w.updateNodes(&apiv1.UpdateNodesRequest{Names: names, Reason: "repair", Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}})
	var finish func()
	finish = func() {
		if record := w.view.Node(n.number); len(record.Owners) > 0 || record.Reboot != nil {
			w.after(time.Hour, finish)
			return
		}
		w.powerCycle(n, deadline, func() {
			n.fault, n.hasFailedThorough = noFault, false
			w.boot(n)
			if w.repairsItself() {
				record := &logv1.AdministerNodes_RecordRepair{RecordRepair: &apiv1.RecordRepairRequest{Names: names, Reason: "repaired"}}
				w.propose(root, &logv1.Command{Op: &logv1.Command_AdministerNodes{AdministerNodes: &logv1.AdministerNodes{Request: record}}}, nil)
			} else {
				w.updateNodes(&apiv1.UpdateNodesRequest{Names: names, Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}})
			}
			w.commit()
			n.isInRepair = false
		})
	}
	w.after(*repairTime, finish)
}

func (w *world) updateNodes(request *apiv1.UpdateNodesRequest) {
	w.propose(root, &logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: request}}}, nil)
}
