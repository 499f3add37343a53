package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// queuedPerFinished gives the default queue a history of 10,000 jobs, five times what one search decodes.
const queuedPerFinished = 10

var consoleAccounts = []string{"language", "robotics", "speech", "vision"}

// populate fills the cluster with accounts, reservations and jobs, and chooses the pages to measure.
func (c *consoleRun) populate(ctx context.Context, nodes *fleet) error {
	if err := c.addAccounts(ctx); err != nil {
		return err
	}
	if err := c.addHistory(ctx); err != nil {
		return err
	}
	if err := c.addReservations(ctx); err != nil {
		return err
	}
	large := c.trainingJob(0, 0)
	large.Spec.Resources.NodesMin = uint32(max(1, c.Agents/10))
	running, err := submitForID(ctx, c.users[0], large)
	if err != nil {
		return err
	}
	_, err = parallel(ctx, queueCallers, func(ctx context.Context, caller int) (int, error) {
		for first := caller * queueBatch; first < c.Pending; first += queueCallers * queueBatch {
			user := first / queueBatch % len(c.users)
			var jobs []*apiv1.JobSubmission
			for n := first; n < min(first+queueBatch, c.Pending); n++ {
				jobs = append(jobs, c.trainingJob(user, n))
			}
			if err := submitAll(ctx, c.users[user], jobs); err != nil {
				return 0, err
			}
		}
		return 0, nil
	})
	if err != nil {
		return err
	}
	large.Spec.Resources.NodesMin = uint32(c.Agents)
	for range c.Repeat {
		pending, err := submitForID(ctx, c.users[0], large)
		if err != nil {
			return err
		}
		c.pendingPaths = append(c.pendingPaths, fmt.Sprintf("/jobs/%d", pending))
	}
	c.pages = []consolePage{
		{"overview", "/"}, {"jobs", "/jobs"}, {"jobs_sorted", "/jobs?state=all&sort=-gpus"},
		{"running_job", fmt.Sprintf("/jobs/%d", running)}, {pendingJobPage, c.pendingPaths[0]},
		{"nodes", "/nodes"}, {"node", "/nodes/" + simulatedName(1)}, {"drain", "/drain?nodes=b1"},
		{"reservations", "/reservations"}, {"usage", "/usage"},
	}
	mayBeIdle := c.Agents - min(c.Pending, c.Agents*9/10)
	return nodes.awaitAll(ctx, censusRequest{}, "run a job or may stay idle", func(c census) int { return c.Running + mayBeIdle })
}

// addHistory cancels held jobs, and waits until they have moved to the history stores.
func (c *consoleRun) addHistory(ctx context.Context) error {
	const name = "finished"
	for left := max(1, c.Pending/queuedPerFinished); left > 0; left -= queueBatch {
		if err := submitMany(ctx, c.api, min(left, queueBatch), name, true); err != nil {
			return err
		}
	}
	cancel := &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{Names: []string{name}}}
	if _, err := c.api.Jobs().CancelJobs(ctx, cancel); err != nil {
		return fmt.Errorf("cancel the jobs for the history: %w", err)
	}
	return pollUntil(ctx, "the cancelled jobs to be archived", func() (bool, error) {
		cluster, err := c.api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		return cluster.GetJobsByState()["CANCELLED"] == 0, err
	})
}

// trainingJob is a job of a sweep on up to 64 whole nodes. It outlasts the benchmark.
func (c *consoleRun) trainingJob(user, n int) *apiv1.JobSubmission {
	random := rand.New(rand.NewPCG(uint64(n), uint64(user)))
	job := sweepJob(user, n, &apiv1.NodeSpec{})
	job.Spec.Account = consoleAccounts[user%len(consoleAccounts)]
	job.Spec.TimeLimitS = 4 * 3600 * (1 + random.Uint32N(12))
	job.Spec.Resources = &apiv1.ResourceRequest{
		NodesMin: min(uint32(1)<<random.IntN(7), uint32(c.Agents)), GpusPerNode: planGPUs, CpusPerTask: simulatedCPUs, Constraint: simulatedFeature,
	}
	return job
}

func (c *consoleRun) addAccounts(ctx context.Context) error {
	request := &apiv1.ChangeAccountsRequest{RequestId: client.NewRequestID()}
	for i, name := range consoleAccounts {
		account := &apiv1.Account{Name: name, Shares: uint32(1 + i)}
		for user := i; user < len(c.users); user += len(consoleAccounts) {
			account.Users = append(account.Users, &apiv1.Membership{User: workloadUser(user)})
		}
		request.Accounts = append(request.Accounts, account)
	}
	if _, err := c.api.Accounts().ChangeAccounts(ctx, request); err != nil {
		return fmt.Errorf("add accounts: %w", err)
	}
	return nil
}

// addReservations adds reservations that start after the longest job has ended.
func (c *consoleRun) addReservations(ctx context.Context) error {
	inHours := func(hours time.Duration) *timestamppb.Timestamp {
		return timestamppb.New(time.Now().Truncate(time.Hour).Add(hours * time.Hour))
	}
	for _, reservation := range []*apiv1.Reservation{
		{Name: "course", StartTime: inHours(60), EndTime: inHours(64), Recurrence: apiv1.Recurrence_RECURRENCE_WEEKLY,
			NodeCount: uint32(max(1, c.Agents/50)), Accounts: consoleAccounts[:1]},
		{Name: "firmware", StartTime: inHours(120), EndTime: inHours(126), NodeCount: uint32(max(1, c.Agents/2)), Maintenance: true},
	} {
		request := &apiv1.ChangeReservationRequest{RequestId: client.NewRequestID(), Change: &apiv1.ChangeReservationRequest_Create{Create: reservation}}
		if _, err := c.api.Reservations().ChangeReservation(ctx, request); err != nil {
			return fmt.Errorf("create reservation %s: %w", reservation.Name, err)
		}
	}
	return nil
}
