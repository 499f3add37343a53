package eviction

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of an eviction.
const (
	// MinGracePeriod leaves time for the drain to reach the jobs.
	MinGracePeriod = 5 * time.Second
	// cleanupTime follows the deadline of the drain: the default kill_grace_s, and time to report that the jobs are gone.
	cleanupTime = 35 * time.Second
	// exitTime is kept at the end of the grace period to stop the agent.
	exitTime = time.Second
	// callTimeout bounds one call, and so the delay of an idle node that reaches no controller.
	callTimeout = 3 * time.Second
	// pollInterval is the pause between two checks whether the jobs have left.
	pollInterval = 250 * time.Millisecond
)

// noticeSeconds returns the deadline of a drain that must be complete in the remaining time. Jobs get at least two thirds of it.
func noticeSeconds(remaining time.Duration) uint32 {
	notice := remaining - min(cleanupTime, remaining/3)
	return uint32(max(1, notice/time.Second))
}

// Node is a node whose machine is going away.
type Node struct {
	Name        string
	Controllers []string
	// TLSDir and AgentAddress are those of its agent, which must keep running.
	TLSDir, AgentAddress string
	Log                  *slog.Logger
}

// open connects to the controllers with the agent's certificate.
func (n Node) open() (*client.Client, error) {
	identity, err := pki.Load(n.TLSDir)
	if err != nil {
		return nil, err
	}
	return client.OpenDirect(client.Direct{
		Controllers: n.Controllers, TLS: identity.ClientTLS(rpc.RoleController, ""), NodeTLS: identity.ClientTLS(rpc.RoleNode, ""),
	}), nil
}

// eviction empties a node before its processes are killed.
type eviction struct {
	Node
	api       *client.Client
	reason    string
	killTime  time.Time
	isDrained bool
}

// Evict drains the node with a deadline, and returns when no job is left or the grace period is over. The reason is shown as the
// node's, and in the jobs' notice.
func (n Node) Evict(alive context.Context, reason string, gracePeriod time.Duration) {
	api, err := n.open()
	if err != nil {
		n.Log.Error("the node's jobs get no notice", "error", err)
		return
	}
	defer api.Close()
	e := &eviction{Node: n, api: api, reason: reason, killTime: time.Now().Add(gracePeriod)}
	ctx, cancel := context.WithDeadline(alive, e.killTime.Add(-exitTime))
	defer cancel()
	for logged := ""; ; {
		isEmpty, err := e.drainAndCheck(ctx)
		if errdetail.Reason(err) == rpc.ReasonHostRemoved { // the node was released first
			return
		}
		if err != nil {
			isEmpty = e.isAgentIdle(ctx)
			if obstacle := errdetail.Sentence(err); obstacle != logged {
				logged = obstacle
				e.Log.Warn("a call to the controllers failed during the eviction", "drained", e.isDrained, "error", obstacle)
			}
		}
		if isEmpty {
			e.Log.Info("the node has no jobs; stopping")
			return
		}
		if !wake.Sleep(ctx, pollInterval) {
			break
		}
	}
	if alive.Err() == nil {
		e.Log.Warn("the grace period is over; jobs that still run are killed")
	}
}

// drainAndCheck drains the node unless that is done, and reports whether the controllers know that its jobs are gone.
func (e *eviction) drainAndCheck(ctx context.Context) (isEmpty bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if !e.isDrained {
		if err := e.drain(ctx); err != nil {
			return false, err
		}
		e.isDrained = true
	}
	answer, err := e.api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: []string{e.Name}})
	if err != nil {
		return false, err
	}
	return !slices.ContainsFunc(answer.Nodes, hasJobs), nil
}

func (e *eviction) drain(ctx context.Context) error {
	seconds := noticeSeconds(time.Until(e.killTime))
	answer, err := e.api.Cluster().UpdateNodes(ctx, &apiv1.UpdateNodesRequest{
		RequestId: client.NewRequestID(), Names: []string{e.Name},
		Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: e.reason, EndWorkAfterS: seconds,
	})
	if err != nil {
		return err
	}
	if len(answer.Refusals) > 0 {
		return rpc.FromDetail(answer.Refusals[0])
	}
	e.Log.Info("drained the node; its jobs have notice", "seconds", seconds)
	return nil
}

// isAgentIdle asks the local agent, for when the controllers do not answer. Unreported exits count as work.
func (e *eviction) isAgentIdle(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	status, err := e.api.Node(e.AgentAddress).Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return false
	}
	isActive := func(attempt *nodev1.ActualAttempt) bool { return attempt.State != nodev1.WorkState_WORK_STATE_ENDED }
	hasUnreportedExit := len(status.Actual) > 0 && status.Unacknowledged > 0
	return !hasUnreportedExit && !slices.ContainsFunc(status.Actual, isActive)
}
