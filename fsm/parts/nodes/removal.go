package nodes

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// maxNamedJobs bounds the jobs that a refusal names.
const maxNamedJobs = 10

// removeNodes retires nodes and revokes their certificates.
func (m *Manager) removeNodes(names []string) *logv1.Result {
	if refusal := access.RequireAdmin(m.View(), m.Caller(), "remove nodes"); refusal != nil {
		return txn.Refused(refusal)
	}
	return m.forEachNode(names, false, m.removeNode)
}

func (m *Manager) removeNode(n *apiv1.Node) *apiv1.ErrorDetail {
	if n.Power != nil {
		return txn.Refuse("NODE_IN_POOL", records.NodeSubject(n), "node %s belongs to pool %s; release its machine with `muster pools down %[1]s`, "+
			"or take its name out of the pool", n.Spec.Name, n.Power.Pool)
	}
	if refusal := cmp.Or(identity.CheckNodeRevocation(m.Tx, []string{n.Spec.Name}), checkNodeIsEmpty(n)); refusal != nil {
		return refusal
	}
	identity.RevokeNode(m.Tx, n.Spec.Name)
	m.PutNode(RemovedRecord(n, m.Revision, m.Now()))
	m.State.Touch(n.Number)
	return nil
}

// RemovedRecord returns what stays of a removed node: finished jobs show its name and the type of their GPUs.
func RemovedRecord(n *apiv1.Node, revision *apiv1.Revision, now *timestamppb.Timestamp) *apiv1.Node {
	spec := &apiv1.NodeSpec{Name: n.Spec.Name}
	for _, g := range n.Spec.Gpus {
		spec.Gpus = append(spec.Gpus, &apiv1.Gpu{Index: g.Index, Type: g.Type})
	}
	return &apiv1.Node{Number: n.Number, Revision: revision, Spec: spec, Epoch: n.Epoch + 1, Instance: n.Instance, State: records.NodeDown, RemoveTime: now}
}

// checkNodeIsEmpty refuses a node that has jobs, or has not confirmed their cleanup.
func checkNodeIsEmpty(n *apiv1.Node) *apiv1.ErrorDetail {
	if len(n.Owners) == 0 {
		return nil
	}
	name := n.Spec.Name
	if n.State == records.NodeUp && !n.Suspect {
		return txn.Refuse("NODE_BUSY", "node "+name, "node %s is allocated to %s; drain it (`muster nodes drain %s --reason retiring`) and wait, "+
			"or add --within to stop the work", name, NameOwnerJobs(n), name)
	}
	return txn.Refuse("NODE_BUSY", "node "+name, "node %s is not responding, and %s may still run there; start its agent, or power it off "+
		"and run `muster nodes fenced %s`", name, NameOwnerJobs(n), name)
}

// NameOwnerJobs names the jobs that hold a node: "job 7", "jobs 7, 9".
func NameOwnerJobs(n *apiv1.Node) string {
	var ids []string
	for _, owner := range n.Owners {
		job, _ := state.UnpackAttempt(owner)
		ids = append(ids, strconv.FormatUint(uint64(job), 10))
	}
	ids = slices.Compact(ids)
	switch {
	case len(ids) == 1:
		return "job " + ids[0]
	case len(ids) > maxNamedJobs:
		return fmt.Sprintf("jobs %s and %d more", strings.Join(ids[:maxNamedJobs], ", "), len(ids)-maxNamedJobs)
	}
	return "jobs " + strings.Join(ids, ", ")
}

// registerNode stores a node that joins for the first time, or again after its removal.
func (m *Manager) registerNode(j *logv1.JoinNode) *apiv1.Node {
	n := &apiv1.Node{Revision: m.Revision, Spec: j.Spec, Epoch: 1, Instance: j.Instance, State: records.NodeUp, JoinTime: m.Now()}
	if removed := m.State.RemovedNode(j.Spec.Name); removed != nil {
		n.Number, n.Epoch = removed.Number, removed.Epoch+1
	} else {
		n.Number = m.State.TakeNodeNumber()
	}
	m.PutNode(n)
	m.State.Touch(n.Number)
	return n
}
