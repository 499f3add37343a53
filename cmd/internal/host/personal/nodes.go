package personal

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// pollInterval is for what a start waits for, and nodePollInterval for what all members may ask.
	pollInterval, nodePollInterval = 50 * time.Millisecond, 500 * time.Millisecond
	// killWait is the default time from Slurm's SIGTERM to its SIGKILL.
	killWait = 30 * time.Second
	// maxGraceTime is more than sites give a preempted job.
	maxGraceTime = time.Hour
	// shutdownTime is kept at the end of an allocation, to end the tasks that ignore their notice and to record that.
	shutdownTime = 10 * time.Second
)

func listNodes(ctx context.Context, api *client.Client, isWanted func(*apiv1.Node) bool) (names []string, _ error) {
	answer, err := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	for _, n := range answer.GetNodes() {
		if isWanted(n) {
			names = append(names, n.Spec.GetName())
		}
	}
	return names, err
}

func anyNode(*apiv1.Node) bool { return true }

func isUp(n *apiv1.Node) bool { return n.State == apiv1.NodeState_NODE_STATE_UP }

func takesJobs(n *apiv1.Node) bool { return isUp(n) && !n.Drain }

func fenceNodes(ctx context.Context, api *client.Client, names []string, reason string) error {
	_, err := api.Cluster().UpdateNodes(ctx, &apiv1.UpdateNodesRequest{
		RequestId: client.NewRequestID(), Names: names, Change: &apiv1.UpdateNodesRequest_Fenced{Fenced: true}, Reason: reason,
	})
	return err
}

// fenceRemovedNodes ends the wait of jobs for nodes that both Muster and Slurm have given up. Slurm requeues its own
// jobs on the same evidence, and such a node never returns to the allocation to confirm its cleanup.
func fenceRemovedNodes(ctx context.Context, api *client.Client, nodes []*apiv1.Node, removed []string) error {
	var names []string
	for _, n := range nodes {
		if !isUp(n) && len(n.Owners) > 0 && slices.Contains(removed, n.Spec.Name) {
			names = append(names, n.Spec.Name)
		}
	}
	if names == nil {
		return nil
	}
	return fenceNodes(ctx, api, names, "Slurm has removed it from the allocation")
}

// forgetNodes removes the nodes of the last allocation, whose processes Slurm has killed. Their jobs are requeued.
func forgetNodes(ctx context.Context, api *client.Client) error {
	names, err := listNodes(ctx, api, anyNode)
	if err != nil || len(names) == 0 {
		return err
	}
	if err := fenceNodes(ctx, api, names, "its Slurm allocation has ended"); err != nil {
		return fmt.Errorf("fence the nodes of the last allocation: %w", err)
	}
	removed, err := api.NodeAdmin().RemoveNodes(ctx, &apiv1.RemoveNodesRequest{RequestId: client.NewRequestID(), Names: names})
	if err == nil && len(removed.Refusals) > 0 {
		err = rpc.FromDetail(removed.Refusals[0])
	}
	if err != nil {
		return fmt.Errorf("remove the nodes of the last allocation: %w", err)
	}
	return nil
}

// forgetHosts frees the names of machines that got a certificate in the last allocation, but never became nodes.
func forgetHosts(ctx context.Context, api *client.Client) error {
	for { // Each round removes a page.
		answer, err := api.Hosts().ListHosts(ctx, &apiv1.ListHostsRequest{})
		request := &apiv1.ChangeHostsRequest{RequestId: client.NewRequestID(), Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}}
		for _, h := range answer.GetHosts() {
			if h.Role == enroll.Node {
				request.Names = append(request.Names, h.Name)
			}
		}
		if request.Names == nil {
			return err
		}
		if _, err := api.Hosts().ChangeHosts(ctx, request); err != nil {
			return err
		}
	}
}

// giveNotice drains all nodes, so that their jobs save and stop before the allocation ends after a time.
// It tries until ctx ends, because Slurm's SIGTERM may have restarted the controllers.
func giveNotice(ctx context.Context, api *client.Client, left time.Duration) error {
	end := time.Now().Add(max(left, killWait) - shutdownTime)
	for {
		if err := drainNodes(ctx, api, end); err == nil || !wake.Sleep(ctx, nodePollInterval) {
			return err
		}
	}
}

func drainNodes(ctx context.Context, api *client.Client, end time.Time) error {
	names, err := listNodes(ctx, api, isUp)
	if err != nil || len(names) == 0 {
		return err
	}
	_, err = api.Cluster().UpdateNodes(ctx, &apiv1.UpdateNodesRequest{
		RequestId: client.NewRequestID(), Names: names, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "the Slurm allocation ends",
		EndWorkAfterS: uint32(max(1, time.Until(end).Seconds())),
	})
	return err
}

// awaitEmptyNodes returns when no job is left on those of the named nodes that are up, or ctx has ended. No names means all.
func awaitEmptyNodes(ctx context.Context, api *client.Client, names []string) {
	for {
		answer, err := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Names: names})
		isBusy := func(n *apiv1.Node) bool { return isUp(n) && len(n.Owners) > 0 }
		if err == nil && !slices.ContainsFunc(answer.Nodes, isBusy) || !wake.Sleep(ctx, nodePollInterval) {
			return
		}
	}
}
