package bench

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// queueFirst is how many jobs wait when the rate is measured that the other one is compared with.
	queueFirst = 1000
	// queueBatch and queueCallers are the jobs of a call and the callers.
	queueBatch, queueCallers = 100, 8
	// queueRateShare is the part of the queue over which each rate is measured: the first and the last tenth.
	queueRateShare = 10
	// queuePasses is how many passes of the planner are looked at.
	queuePasses = 5
	// queueSpareJobs is added to the cluster's job limit, for the jobs that fill nodes and trigger passes.
	queueSpareJobs = 1000
	// queueMemoryMB is 2 GB, in the MiB that /proc reports.
	queueMemoryMB = 1907
	// takeoverPoll is the resolution of the times after the leader is killed; takeoverTimeout bounds each wait.
	takeoverPoll    = 10 * time.Millisecond
	takeoverTimeout = 5 * time.Minute
)

// queueRun is a cluster with a long queue of schedulable jobs. All nodes but one are full, and that one is drained.
type queueRun struct {
	*run
	workload workload
	// users submit the workload.
	users   []*client.Client
	drained *apiv1.NodeSpec
	// submitted counts the workload's jobs.
	submitted int
}

func queue(ctx context.Context, r *run) error { return measureQueue(ctx, r, sweepJob) }

func queueOfDistinctJobs(ctx context.Context, r *run) error { return measureQueue(ctx, r, distinctJob) }

// measureQueue measures what a million pending jobs cost: the submission rate compared with a short queue, a pass of
// the planner, a new leader's first placement, and memory.
func measureQueue(ctx context.Context, r *run, jobs workload) error {
	q := &queueRun{run: r, workload: jobs}
	defer func() { closeAll(q.users) }()
	for _, step := range []func(context.Context) error{
		q.raiseJobLimit, q.occupyNodes, q.connectWorkloadUsers, q.fillQueue, q.measurePasses, q.measureTakeover,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (q *queueRun) raiseJobLimit(ctx context.Context) error {
	return changeSettings(ctx, q.api, &apiv1.Settings{MaxActiveJobs: uint32(q.Jobs + queueSpareJobs)})
}

// changeSettings replaces the settings that are set in changed.
func changeSettings(ctx context.Context, api *client.Client, changed *apiv1.Settings) error {
	cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	proto.Merge(cluster.Configuration, &apiv1.Configuration{Settings: changed})
	_, err = api.Cluster().Configure(ctx, &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: cluster.Configuration})
	return err
}

// occupyNodes drains one node and fills the others, so that every later job waits for nodes and is planned for.
func (q *queueRun) occupyNodes(ctx context.Context) error {
	listed, err := q.api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	q.drained = listed.Nodes[0].Spec
	drain := &apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "benchmark"}
	if err := q.updateDrainedNode(ctx, drain); err != nil {
		return err
	}
	var fillers []*apiv1.JobSubmission
	for range listed.Nodes[1:] {
		filler := submission("filler", false)
		filler.Script = []byte("#!/bin/sh\nexec sleep 36000\n")
		filler.Spec.Resources.Exclusive, filler.Spec.TimeLimitS = true, 36_000
		fillers = append(fillers, filler)
	}
	return submitAll(ctx, q.api, fillers)
}

func (q *queueRun) updateDrainedNode(ctx context.Context, request *apiv1.UpdateNodesRequest) error {
	request.RequestId, request.Names = client.NewRequestID(), []string{q.drained.Name}
	answer, err := q.api.Cluster().UpdateNodes(ctx, request)
	if err == nil && len(answer.Refusals) > 0 {
		err = errors.New(answer.Refusals[0].Sentence)
	}
	if err != nil {
		return fmt.Errorf("update node %s: %w", q.drained.Name, err)
	}
	return nil
}

func submitAll(ctx context.Context, api *client.Client, jobs []*apiv1.JobSubmission) error {
	_, err := submitForID(ctx, api, jobs...)
	return err
}

// submitForID submits jobs in one call, checks that each was accepted, and returns the id of the last.
func submitForID(ctx context.Context, api *client.Client, jobs ...*apiv1.JobSubmission) (id uint32, _ error) {
	answer, err := api.Jobs().SubmitJobs(ctx, &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: jobs})
	if err != nil {
		return 0, fmt.Errorf("submit: %w", err)
	}
	for _, result := range answer.Results {
		if result.Refusal != nil {
			return 0, fmt.Errorf("submit: %s", result.Refusal.Sentence)
		}
		id = result.JobId
	}
	return id, nil
}

func (q *queueRun) connectWorkloadUsers(context.Context) (err error) {
	q.users, err = q.connectUsers(q.drained.Name, workloadUsers)
	return err
}

// connectUsers opens a client for each user, with a token as an agent of the benchmark's own cluster would sign it.
func (r *run) connectUsers(nodeName string, count int) (users []*client.Client, err error) {
	ca, err := pki.LoadCA(filepath.Join(r.cluster.Dir(), "ca"))
	if err != nil {
		return nil, err
	}
	node, err := ca.Issue(nodeName, rpc.RoleNode)
	if err != nil {
		return nil, err
	}
	asUser := node.ClientTLS(rpc.RoleController, "")
	asUser.Certificates = nil
	for user := range count {
		uid := uint32(firstWorkloadUID + user)
		token, err := rpc.SignToken(&nodev1.UserToken{
			Uid: uid, Gid: uid, User: workloadUser(user), Node: nodeName, Audience: nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS,
			Origin: apiv1.CredentialOrigin_CREDENTIAL_ORIGIN_USER,
			Issued: timestamppb.Now(), Expires: timestamppb.New(time.Now().Add(rpc.MaxTokenLifetime - time.Minute)),
		}, node.Certificate)
		if err != nil {
			return nil, err
		}
		users = append(users, client.OpenDirect(client.Direct{
			Controllers: r.api.Controllers(), TLS: asUser, Token: token, Timeout: time.Minute,
		}))
	}
	return users, nil
}

// fillQueue submits the workload, and compares the rate of its last part with that of its first.
func (q *queueRun) fillQueue(ctx context.Context) error {
	share := max(q.Jobs/queueRateShare, 1)
	if _, err := q.submitUpTo(ctx, min(queueFirst, q.Jobs-2*share)); err != nil {
		return err
	}
	short, err := q.submitUpTo(ctx, min(q.submitted+share, q.Jobs))
	if err != nil {
		return err
	}
	q.say("%.0f jobs/s with a short queue; submitting up to %d", short, q.Jobs)
	if _, err := q.submitUpTo(ctx, q.Jobs-share); err != nil {
		return err
	}
	long, err := q.submitUpTo(ctx, q.Jobs)
	if err != nil {
		return err
	}
	q.tell("jobs_a_second_short_queue", "1/s", short)
	q.tell("jobs_a_second_long_queue", "1/s", long)
	if short > 0 {
		q.add("rate_kept", "ratio", 0.5, true, []float64{long / short})
	}
	return nil
}

// submitUpTo submits jobs until the workload has so many, and returns the jobs per second.
func (q *queueRun) submitUpTo(ctx context.Context, total int) (float64, error) {
	begin := time.Now()
	var taken atomic.Int64
	taken.Store(int64(q.submitted))
	count, err := parallel(ctx, queueCallers, func(ctx context.Context, _ int) (int, error) {
		count := 0
		for {
			first := int(taken.Add(queueBatch)) - queueBatch
			if first >= total {
				return count, nil
			}
			user := first / queueBatch % workloadUsers
			var jobs []*apiv1.JobSubmission
			for n := first; n < min(first+queueBatch, total); n++ {
				jobs = append(jobs, q.workload(user, n, q.drained))
			}
			if err := submitAll(ctx, q.users[user], jobs); err != nil {
				return count, err
			}
			count += len(jobs)
		}
	})
	q.submitted += count
	return float64(count) / time.Since(begin).Seconds(), err
}

// measurePasses adds how long the planner took for some passes, each after another job was submitted.
func (q *queueRun) measurePasses(ctx context.Context) error {
	var took []float64
	seen := uint64(0)
	for len(took) < queuePasses {
		if err := submitMany(ctx, q.api, 1, "another", false); err != nil {
			return err
		}
		if err := rest(ctx, time.Second); err != nil {
			return err
		}
		answer, err := q.api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		if err != nil {
			return fmt.Errorf("get scheduler statistics: %w", err)
		}
		if s := answer.GetScheduler(); s.GetPasses() > seen {
			seen = s.GetPasses()
			took = append(took, float64(s.GetLastPassUs())/1000)
		}
	}
	q.add("pass", "ms", 1000, false, took)
	return nil
}

// measureTakeover kills the leader and times the next leader's first placement. Then it restarts the killed
// controller, and adds the peak memory of every process that was a controller.
func (q *queueRun) measureTakeover(ctx context.Context) error {
	before, err := q.usages(ctx)
	if err != nil {
		return err
	}
	old, err := q.cluster.Status(ctx)
	if err != nil {
		return err
	}
	q.say("killing the leader, %s", old.Leader)
	killed := time.Now()
	if _, err := q.cluster.Kill(ctx, old.Leader, false); err != nil {
		return err
	}
	elected, placed, err := q.awaitTakeover(ctx, old.Term)
	if err != nil {
		return err
	}
	q.add("election_to_first_placement", "ms", 2000, false, []float64{milliseconds(placed.Sub(elected))})
	q.tell("kill_to_first_placement", "ms", milliseconds(placed.Sub(killed)))

	q.say("first placement %v after the election; restarting %s", placed.Sub(elected).Round(time.Millisecond), old.Leader)
	restarted := time.Now()
	if err := q.restartController(ctx, old.Leader); err != nil {
		return err
	}
	q.tell("restart_until_caught_up", "s", time.Since(restarted).Seconds())
	after, err := q.usages(ctx)
	if err != nil {
		return err
	}
	peaks := []float64{peak(before, isLeader)}
	for _, u := range after {
		if isController(u) {
			peaks = append(peaks, u.peakMB)
		}
	}
	q.tell("peak_memory_of_each_controller", "MB", peaks...)
	q.add("peak_memory", "MB", queueMemoryMB, false, []float64{slices.Max(peaks)})
	return nil
}

// awaitTakeover returns when a later term's leader was elected, and when it had committed a placement. The drained
// node is resumed by the first request that this leader takes, so the old leader could place nothing.
func (q *queueRun) awaitTakeover(ctx context.Context, oldTerm uint64) (elected, placed time.Time, err error) {
	// The election is dated by the last poll that found no new leader, which errs on the long side.
	asked := time.Now()
	err = pollUntil(ctx, "a new leader", func() (bool, error) {
		elected, asked = asked, time.Now()
		status, err := q.cluster.Status(ctx)
		return err == nil && status.Leader != "" && status.Term > oldTerm, err
	})
	if err != nil {
		return elected, placed, err
	}
	if err := q.updateDrainedNode(ctx, &apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}}); err != nil {
		return elected, placed, err
	}
	err = pollUntil(ctx, "the new leader's first placement", func() (bool, error) {
		answer, err := q.api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		return answer.GetScheduler().GetPlaced() > 0, err
	})
	return elected, time.Now(), err
}

// restartController starts a killed controller, and waits until it has applied what the cluster has now.
func (q *queueRun) restartController(ctx context.Context, name string) error {
	// The workload's users have no accounts on this machine, so their jobs are kept from being launched over and over.
	drain := &apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "benchmark"}
	if err := q.updateDrainedNode(ctx, drain); err != nil {
		return err
	}
	cluster, err := q.api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	if _, err := q.cluster.Start(ctx, name, ""); err != nil {
		return err
	}
	return pollUntil(ctx, name+" to catch up", func() (bool, error) {
		status, err := q.cluster.Status(ctx)
		if err != nil {
			return false, err
		}
		for _, p := range status.Processes {
			if p.Name == name {
				return p.Index >= cluster.Info.GetRevision().GetIndex(), nil
			}
		}
		return false, nil
	})
}

func pollUntil(ctx context.Context, what string, holds func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, takeoverTimeout)
	defer cancel()
	for {
		done, err := holds()
		if err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
		if done {
			return nil
		}
		if err := rest(ctx, takeoverPoll); err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
	}
}
