package liveness

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

// rig runs a tracker and the state machine in steps of a second, with the default settings.
type rig struct {
	t       testing.TB
	machine *fsm.Machine
	index   uint64
	now     time.Time
	tracker *Tracker
	agents  map[uint32]*agent
	last    Survey
	// block is that of the nodes that join.
	block string
	// joinsAsOlder is set while the nodes that join know no fence delay.
	joinsAsOlder bool
}

type agent struct {
	// isCutOff agents neither sync nor answer as witnesses; isLate ones only do not sync.
	isCutOff, isLate, isOlder bool
	// withholdsConfirmation stands for an extension of its own.
	withholdsConfirmation bool
	sequence              uint64
	// extensions has when those end to which it has agreed, by node name.
	extensions map[string]time.Time
	revoked    []string
}

func newRig(t testing.TB, nodes int) *rig {
	r := &rig{t: t, machine: fsm.New(), now: time.Unix(1_800_000_000, 0), agents: map[uint32]*agent{}}
	r.apply(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{Incarnation: 1, ClusterId: "x",
		Configuration: &apiv1.Configuration{ClusterName: "test", Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}}}}}})
	r.changeLeader()
	for i := range nodes {
		r.join(fmt.Sprintf("n%d", i+1), "boot")
	}
	return r
}

func (r *rig) view() *fsm.View { return r.machine.Publish() }

func (r *rig) changeLeader() { r.tracker = New(r.now, r.view().StateTime()) }

func (r *rig) apply(command *logv1.Command) *logv1.Result {
	r.t.Helper()
	if command.Principal == nil {
		command.Principal = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"}
	}
	command.Level, command.ProposedAt = fsm.LevelOf(command), timestamppb.New(r.now)
	entry, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.index++
	results, err := r.machine.Apply(r.index, 1, entry)
	if err != nil || results[0].Refusal != nil || len(results[0].Refusals) > 0 {
		r.t.Fatalf("%v: %v, %v", command, results, err)
	}
	return results[0]
}

func (r *rig) join(name, boot string) {
	instance := &apiv1.Instance{BootId: boot, Nonce: name}
	spec := &apiv1.NodeSpec{Name: name, AgentAddress: name + ":1", TaskAddress: name, Cpus: 1, MemoryMb: 100, Block: r.block, DelaysFencing: !r.joinsAsOlder}
	result := r.apply(&logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{Spec: spec, Instance: instance, TakesOver: true}}})
	r.tracker.Joined(result.NodeNumber, result.NodeEpoch, instance, r.now)
	r.agents[result.NodeNumber] = &agent{extensions: map[string]time.Time{}}
}

// startJob starts a self-fencing job on some nodes.
func (r *rig) startJob(nodes ...uint32) uint32 { return r.startBatchJob(true, true, nodes...) }

func (r *rig) startBatchJob(requeues, recovers bool, nodes ...uint32) uint32 {
	blob := &logv1.BlobContent{Sha256: fmt.Sprintf("%x", sha256.Sum256([]byte("#!/bin/sh\n"))), Data: []byte("#!/bin/sh\n")}
	spec := &apiv1.JobSpec{
		Name: "train", Kind: apiv1.JobKind_JOB_KIND_BATCH, WorkDir: "/", ScriptBlob: blob.Sha256, Requeue: requeues, AutomaticRecovery: recovers,
		Resources: &apiv1.ResourceRequest{NodesMin: uint32(len(nodes))},
	}
	job := r.apply(&logv1.Command{
		Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Gid: 1000, Name: "ann"},
		Op:        &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blob}}},
	}).Submitted[0].JobId
	placement := &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: nodes, CpuMask: []uint64{1}, MemoryMb: 100, Tasks: 1}}}
	var prepared []*apiv1.PreparedNode
	v := r.view()
	for _, number := range nodes {
		placement.Epochs = append(placement.Epochs, v.Node(number).Epoch)
		prepared = append(prepared, &apiv1.PreparedNode{Node: number, Address: "10.0.0.1", Port: 1000})
	}
	r.apply(&logv1.Command{Op: &logv1.Command_Place{Place: &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Placement: placement, Partition: "main"}}})
	fence := r.view().Attempt(job, 1).Fence
	r.apply(&logv1.Command{Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{JobId: job, Fence: fence, Prepared: prepared}}})
	return job
}

// step lets a second pass, in which every agent syncs and the leader surveys until it has nothing more to do.
func (r *rig) step() {
	r.now = r.now.Add(time.Second)
	r.apply(&logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}})
	v := r.view()
	for n := range v.Nodes() {
		if a := r.agents[n.Number]; !a.isCutOff && !a.isLate {
			r.sync(v, n, a)
		}
	}
	for isBusy := true; isBusy; {
		v = r.view()
		r.last = r.tracker.Survey(v, r.now)
		for _, q := range r.last.Questions {
			r.tracker.Answer(q, r.agents[q.Witness.Number].inspect(q, r.now), r.now)
		}
		for _, d := range r.last.Decisions {
			r.apply(d.Command)
		}
		isBusy = len(r.last.Questions)+len(r.last.Decisions) > 0
	}
	if command := r.tracker.PlanWitnesses(r.view(), r.now); command != nil {
		r.apply(command)
	}
}

func (r *rig) sync(v *fsm.View, n *apiv1.Node, a *agent) {
	a.sequence++
	beat := &peerv1.Beat{Node: n.Number, Epoch: n.Epoch, Instance: n.Instance, Sequence: a.sequence, LastGrant: a.sequence - 1}
	if !a.isOlder {
		beat.Witnesses = &nodev1.WitnessReport{}
		if !a.withholdsConfirmation {
			beat.Witnesses.Confirmed = newestSet(n).Version
		}
	}
	if r.tracker.Hear(v, beat, r.now) {
		r.tracker.Grant([]*peerv1.Beat{beat}, TimingOf(v), r.now, r.now)
	}
}

func (a *agent) inspect(q Question, now time.Time) *nodev1.InspectResponse {
	if a.isCutOff || a.isOlder {
		return nil
	}
	if q.Request.Revoke {
		a.revoked = append(a.revoked, q.Request.Node)
	}
	end, hasAgreed := a.extensions[q.Request.Node]
	if !hasAgreed {
		end = now.Add(-time.Hour)
	}
	return &nodev1.InspectResponse{Instance: q.Witness.Instance, LeftMs: end.Sub(now).Milliseconds()}
}

func (r *rig) pass(d time.Duration) {
	for range d / time.Second {
		r.step()
	}
}

// timeToCleanup returns after how long a node's cleanup of a job's first attempt is confirmed; never if it is not within ten minutes.
func (r *rig) timeToCleanup(job, node uint32) time.Duration {
	for d := time.Duration(0); d < 10*time.Minute; d += time.Second {
		if !slices.Contains(r.view().Attempt(job, 1).Unaccounted, node) {
			return d
		}
		r.step()
	}
	return never
}

const never = time.Duration(-1)

func (r *rig) witnessesOf(node uint32) []uint32 { return newestSet(r.view().Node(node)).Nodes }

// extend has some witnesses agree to an extension of a node now.
func (r *rig) extend(node uint32, witnesses []uint32) {
	for _, number := range witnesses {
		r.agents[number].extensions[r.view().Node(node).Spec.Name] = r.now.Add(2 * time.Minute)
	}
}
