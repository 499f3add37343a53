package control

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// JoinNode lets an agent join or return. An instance takes a name over if the one known before is the same, is lost, has not been heard
// of for a lease, or is overdue and of another boot; it is asked to join again with the epoch that it follows on, since a join may come so
// late that its instance is over. Errors: *RefusedError (NODE_NAME_TAKEN while another instance is alive,
// CERTIFICATE_NAME if the certificate is not the node's, and what the state machine refuses); ErrNotLeading; those of Propose.
func (c *Control) JoinNode(ctx context.Context, request *peerv1.JoinNodeRequest) (*nodev1.JoinResponse, error) {
	r, err := c.current()
	if err != nil {
		return nil, err
	}
	join := request.GetJoin()
	name := join.GetSpec().GetName()
	if name == "" || name != request.GetCertificateName() {
		return nil, &RefusedError{&apiv1.ErrorDetail{
			Reason: "CERTIFICATE_NAME", Subject: "node " + name,
			Sentence: fmt.Sprintf("an agent with the certificate of %q can't join as %q; start it with the name in its certificate",
				request.GetCertificateName(), name),
		}}
	}
	leave, err := r.enter(ctx, name)
	if err != nil {
		return nil, err
	}
	defer leave()
	v := c.cfg.Replica.View()
	joinLevel := v.Level()
	cmd, again, refusal := r.admit(v, join, time.Now())
	switch {
	case refusal != nil:
		return nil, &RefusedError{refusal}
	case again != nil:
		return again, nil
	}
	result, err := r.decide(ctx, cmd)
	if err != nil {
		return nil, fmt.Errorf("join of node %s: %w", name, err)
	}
	if result.GetRefusal() != nil {
		return nil, &RefusedError{result.Refusal}
	}
	r.nodes.Joined(result.NodeNumber, result.NodeEpoch, join.Instance, time.Now())
	if v, err = c.cfg.Replica.WaitIndex(ctx, result.GetRevision().GetIndex()); err != nil {
		return nil, fmt.Errorf("join of node %s: read the committed state: %w", name, err)
	}
	response := &nodev1.JoinResponse{
		Number: result.NodeNumber, Epoch: result.NodeEpoch, Settings: v.Settings(), Revision: result.Revision,
		ClusterName: v.Configuration().GetClusterName(), FeatureLevel: joinLevel, Members: slices.Collect(v.Members()),
	}
	return response, nil
}

// enter lets one join of a name at a time in: the second must see what the first became.
func (r *leaderTerm) enter(ctx context.Context, name string) (leave func(), err error) {
	for {
		r.mu.Lock()
		busy := r.joining[name]
		if busy == nil {
			mine := make(chan struct{})
			r.joining[name] = mine
			r.mu.Unlock()
			return func() {
				r.mu.Lock()
				delete(r.joining, name)
				r.mu.Unlock()
				close(mine)
			}, nil
		}
		r.mu.Unlock()
		select {
		case <-busy:
		case <-r.ctx.Done():
			return nil, ErrNotLeading
		case <-ctx.Done():
			return nil, fmt.Errorf("join of node %s: wait for a concurrent join with the same name: %w", name, ctx.Err())
		}
	}
}

// admit decides about a join: a command, or the answer that the agent is to ask again with the node's epoch or to reboot, or a refusal.
func (r *leaderTerm) admit(v *fsm.View, join *nodev1.JoinRequest, at time.Time) (*logv1.Command, *nodev1.JoinResponse, *apiv1.ErrorDetail) {
	takesOver, refusal := r.mayTakeOver(v, join.GetSpec().GetName(), join.GetInstance(), at)
	if refusal != nil {
		return nil, nil, refusal
	}
	follows := join.AfterEpoch
	if n := v.NodeByName(join.GetSpec().GetName()); n != nil && follows != nil && *follows != n.Epoch && !liveness.IsSameInstance(n.Instance, join.Instance) {
		return nil, &nodev1.JoinResponse{Again: true, Epoch: n.Epoch}, nil
	}
	r.nodes.Joining(join.GetSpec().GetName(), join.Instance, at)
	op := &logv1.JoinNode{Spec: proto.CloneOf(join.Spec), Instance: join.Instance, TakesOver: takesOver, HighestJobId: join.HighestJobId, AfterEpoch: follows}
	n := v.NodeByName(op.Spec.Name)
	op.SilentSinceOutage = r.nodes.IsUnreported(n)
	if n.GetReboot() != nil && join.GetRebootFailure().GetEpoch() == n.Epoch {
		op.RebootFailureMessage = join.RebootFailure.Message
	}
	if nodes.MustReboot(n, op) {
		return nil, &nodev1.JoinResponse{Again: true, Reboot: true, Epoch: n.Epoch}, nil
	}
	return &logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: op}}, nil, nil
}

// mayTakeOver decides whether an instance may have a name.
func (r *leaderTerm) mayTakeOver(v *fsm.View, name string, instance *apiv1.Instance, at time.Time) (bool, *apiv1.ErrorDetail) {
	n := v.NodeByName(name)
	if n == nil || liveness.IsSameInstance(n.Instance, instance) || n.State != apiv1.NodeState_NODE_STATE_UP {
		return true, nil
	}
	b, silence := liveness.TimingOf(v), r.nodes.SilenceOf(n, at)
	rebooted := n.Instance.GetBootId() != instance.GetBootId()
	if silence >= b.Lease || rebooted && silence > b.Overdue() {
		return true, nil
	}
	return false, &apiv1.ErrorDetail{
		Reason: "NODE_NAME_TAKEN", Subject: "node " + name, RetryAfterMs: uint32((b.Lease - silence).Milliseconds()),
		Sentence: fmt.Sprintf("another agent joined as node %s and was last seen %v ago; stop it, or give this one another name. If that agent is "+
			"gone, this one can join %v after its last contact", name, silence.Round(time.Millisecond), b.Lease),
	}
}
