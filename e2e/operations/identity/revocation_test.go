package identity

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

var controllers = []string{"c1", "c2", "c3"}

func readStale(ctx context.Context, api *client.Client) error {
	_, err := api.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Read: &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}})
	return err
}

func submitHeld(ctx context.Context, api *client.Client) (uint32, error) {
	spec := &apiv1.JobSpec{Name: "held", Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"true"}, WorkDir: "/", Hold: true}
	answer, err := api.Jobs().SubmitJobs(ctx, &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{{Spec: spec}}})
	if err != nil {
		return 0, err
	}
	return answer.Results[0].JobId, rpc.FromDetail(answer.Results[0].Refusal)
}

func TestARevokedTokenIsAcceptedNowhere(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	t.Run("muster events ends when it expires", func(t *testing.T) { testEventsWithExpiringToken(t, c.For(t)) })
	// The last two leave the cluster without a quorum, and then with one controller.
	t.Run("its calls and streams end on every controller", func(t *testing.T) { testRevocation(t, c.For(t)) })
	t.Run("a controller that is cut off accepts no token", func(t *testing.T) { testCutOffController(t, c.For(t)) })
	t.Run("a recovery suspends tokens", func(t *testing.T) { testRecovery(t, c.For(t)) })
}

func testEventsWithExpiringToken(t *testing.T, c *cluster.Cluster) {
	token := createToken(t, c, "brief", "--ttl", "4s")
	outcome := c.RunWith(cluster.Command{Name: "muster", Args: []string{"events"}, Env: []string{"MUSTER_TOKEN=" + token.Token}, Timeout: patience})
	if outcome.Code != 3 || !strings.Contains(outcome.Stderr, "expired") {
		t.Errorf("muster events outlived its token, or gave no reason: %+v", outcome)
	}
}

func testRevocation(t *testing.T, c *cluster.Cluster) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	token := createToken(t, c, "service")
	var clients []*client.Client
	ended := make(chan error, 2*len(controllers))
	for _, name := range controllers {
		api := connectTo(t, c.Process(name).Address, token)
		clients = append(clients, api)
		var job uint32
		for range 20 { // frequent submissions move to a call stream
			var err error
			if job, err = submitHeld(ctx, api); err != nil {
				t.Fatal(err)
			}
		}
		watch, err := api.Jobs().WatchJobs(ctx, &apiv1.WatchJobsRequest{})
		if err == nil {
			_, err = watch.Receive()
		}
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			var err error
			for err == nil {
				_, err = watch.Receive()
			}
			ended <- err
		}()
		go func() {
			_, err := apiv1connect.NewWaitServiceClient(connect.NewClient(api.Transport())).WaitJob(ctx, &apiv1.WaitJobRequest{JobId: job, TimeoutS: new(uint32(600))})
			ended <- err
		}()
	}
	c.Must(c.Dir, "muster", "token", "revoke", "service")
	for i, api := range clients {
		_, submitErr := submitHeld(ctx, api)
		if readErr := readStale(ctx, api); errdetail.Reason(readErr) != rpc.ReasonTokenRevoked || errdetail.Reason(submitErr) != rpc.ReasonTokenRevoked {
			t.Errorf("%s: a read got %v, a submission %v", controllers[i], readErr, submitErr)
		}
	}
	for range cap(ended) {
		if err := <-ended; errdetail.Reason(err) != rpc.ReasonTokenRevoked {
			t.Errorf("a watch or a wait ended with %v", err)
		}
	}
}

// c1 cannot know whether the others have revoked the token, so it must refuse one that is valid in its own state.
func testCutOffController(t *testing.T, c *cluster.Cluster) {
	address := c.Process("c1").Address
	withToken, withAgent := connectTo(t, address, createToken(t, c, "kept")), c.Direct(address)
	if err := readStale(t.Context(), withToken); err != nil {
		t.Fatal(err)
	}
	c.Dev("kill", "c2")
	c.Dev("kill", "c3")
	if err := readStale(t.Context(), withToken); connect.CodeOf(err) != connect.CodeUnavailable {
		t.Errorf("a stale read with a service token: %v", err)
	}
	if err := readStale(t.Context(), withAgent); err != nil {
		t.Errorf("a stale read with an agent's token: %v", err)
	}
}

func testRecovery(t *testing.T, c *cluster.Cluster) {
	c.Dev("kill", "c1")
	report := c.Must(c.Dir, "muster", "cluster", "recover", "--yes", "--dir", filepath.Join(c.Dir, "c1"))
	if !strings.Contains(report, "muster token reinstate") {
		t.Errorf("the report does not mention the tokens:\n%s", report)
	}
	c.Dev("start", "c1")
	states := func() string { return c.Run(c.Dir, "muster", "token", "list").Stdout }
	c.Eventually(patience, "the token is suspended", func() bool { return strings.Contains(states(), "suspended") })
	c.Must(c.Dir, "muster", "token", "reinstate", "--all")
	if got := states(); !strings.Contains(got, "valid") || !strings.Contains(got, "revoked") {
		t.Errorf("want one valid and one revoked token:\n%s", got)
	}
}
