package hostrun

import (
	"context"
	"slices"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// Bounds of an eviction.
const (
	// minGracePeriod leaves time for the drain to reach the jobs.
	minGracePeriod = 5 * time.Second
	// cleanupTime follows the deadline of the drain: the default kill_grace_s, and time to report that the jobs are gone.
	cleanupTime = 35 * time.Second
	// exitTime is kept at the end of the grace period to stop the agent.
	exitTime = time.Second
	// evictionCallTimeout bounds one call, and so the delay of an idle node that reaches no controller.
	evictionCallTimeout = 3 * time.Second
	// evictionPoll is the pause between two checks whether the jobs have left.
	evictionPoll = 250 * time.Millisecond
)

// evictionReason is shown as the node's reason, and in the jobs' notice.
const evictionReason = "its container is being stopped"

// noticeSeconds returns the deadline of a drain that must be complete in the remaining time. Jobs get at least two thirds of it.
func noticeSeconds(remaining time.Duration) uint32 {
	notice := remaining - min(cleanupTime, remaining/3)
	return uint32(max(1, notice/time.Second))
}

// eviction empties a node before its container is killed.
type eviction struct {
	*runner
	api *client.Client
	// agentAddress is the local agent's.
	agentAddress string
	killTime     time.Time
	isDrained    bool
}

// evictJobs drains the node with a deadline, and returns when no job is left or the grace period is over.
func (r *runner) evictJobs(agent hostctl.Config, gracePeriod time.Duration) {
	e := &eviction{runner: r, agentAddress: agent.LocalAddress(), killTime: time.Now().Add(gracePeriod)}
	identity, err := pki.Load(agent.TLSDir())
	if err != nil {
		r.log.Error("the node's jobs get no notice", "error", err)
		return
	}
	e.api = client.OpenDirect(client.Direct{
		Controllers: agent.Controllers, TLS: identity.ClientTLS(pki.RoleController, ""), NodeTLS: identity.ClientTLS(pki.RoleNode, ""),
	})
	defer e.api.Close()
	ctx, cancel := context.WithDeadline(r.alive, e.killTime.Add(-exitTime))
	defer cancel()
	for logged := ""; ; {
		isEmpty, err := e.drainAndCheck(ctx)
		if rpc.Reason(err) == rpc.ReasonHostRemoved { // the node was released first
			return
		}
		if err != nil {
			isEmpty = e.isAgentIdle(ctx)
			if obstacle := rpc.Sentence(err); obstacle != logged {
				logged = obstacle
				r.log.Warn("a call to the controllers failed during the eviction", "drained", e.isDrained, "error", obstacle)
			}
		}
		if isEmpty {
			r.log.Info("the node has no jobs; stopping")
			return
		}
		if !wake.Sleep(ctx, evictionPoll) {
			break
		}
	}
	if r.alive.Err() == nil {
		r.log.Warn("the grace period is over; jobs that still run end with the container")
	}
}

// drainAndCheck drains the node unless that is done, and reports whether the controllers know that its jobs are gone.
func (e *eviction) drainAndCheck(ctx context.Context) (isEmpty bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, evictionCallTimeout)
	defer cancel()
	if !e.isDrained {
		if err := e.drain(ctx); err != nil {
			return false, err
		}
		e.isDrained = true
	}
	answer, err := e.api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: []string{e.settings.Name}})
	if err != nil {
		return false, err
	}
	return !slices.ContainsFunc(answer.Nodes, func(node *apiv1.Node) bool { return len(node.Owners) > 0 }), nil
}

func (e *eviction) drain(ctx context.Context) error {
	seconds := noticeSeconds(time.Until(e.killTime))
	answer, err := e.api.Cluster().UpdateNodes(ctx, &apiv1.UpdateNodesRequest{
		RequestId: client.NewRequestID(), Names: []string{e.settings.Name},
		Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: evictionReason, EndWorkAfterS: seconds,
	})
	if err != nil {
		return err
	}
	if len(answer.Refusals) > 0 {
		return rpc.FromDetail(answer.Refusals[0])
	}
	e.log.Info("drained the node; its jobs have notice", "seconds", seconds)
	return nil
}

// isAgentIdle asks the local agent, for when the controllers do not answer. Unreported exits count as work.
func (e *eviction) isAgentIdle(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, evictionCallTimeout)
	defer cancel()
	status, err := e.api.Node(e.agentAddress).Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return false
	}
	isActive := func(attempt *nodev1.ActualAttempt) bool { return attempt.State != nodev1.WorkState_WORK_STATE_ENDED }
	hasUnreportedExit := len(status.Actual) > 0 && status.Unacknowledged > 0
	return !hasUnreportedExit && !slices.ContainsFunc(status.Actual, isActive)
}
