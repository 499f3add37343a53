package failover

import (
	"os/user"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// TestALimitHoldsAndUseIsKeptWhenTheLeaderDies lets a job wait for its account's limit, kills the leader, and looks whether the job says why it waits,
// runs when there is room, and whether what both used was charged once.
func TestALimitHoldsAndUseIsKeptWhenTheLeaderDies(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	c.Must(c.Dir, "sacctmgr", "-i", "add", "account", "lab")
	c.Must(c.Dir, "sacctmgr", "-i", "add", "user", me.Username, "account=lab")
	c.Must(c.Dir, "sacctmgr", "-i", "modify", "account", "lab", "set", "GrpJobs=1")
	api := c.Client().Cluster()
	answer, err := api.GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	answer.Configuration.Settings.EnforceAccounts = true
	if _, err := api.Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: answer.Configuration}); err != nil {
		t.Fatal(err)
	}

	const sleeps = 8
	first := c.Must(c.Dir, "sbatch", "--parsable", "--wrap", "sleep "+strconv.Itoa(sleeps))
	c.WaitState(cluster.Slack(30*time.Second), first, "RUNNING")
	second := c.Must(c.Dir, "sbatch", "--parsable", "--wrap", "sleep 1")
	c.Eventually(cluster.Slack(20*time.Second), "the second job says what it waits for", func() bool {
		return strings.Contains(c.Must(c.Dir, "muster", "jobs"), "account lab may have 1 job at a time")
	})
	if out := c.Run(c.Dir, "sbatch", "--account=other", "--wrap", "true"); out.Code == 0 || !strings.Contains(out.Stderr, "Invalid account or account/partition combination specified") {
		t.Errorf("a job of another account: %+v", out)
	}
	c.Dev("kill", "leader")
	c.WaitState(cluster.Slack(60*time.Second), second, "COMPLETED", "FAILED")

	shares, err := c.Client().Accounts().ListShares(t.Context(), &apiv1.ListSharesRequest{Accounts: []string{"lab"}})
	if err != nil || len(shares.Shares) != 2 {
		t.Fatalf("%v, %v", shares, err)
	}
	want := uint64(0)
	for _, id := range []string{first, second} {
		n, err := strconv.ParseUint(id, 10, 32)
		if err != nil {
			t.Fatal(err)
		}
		job, err := c.Client().Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: uint32(n)})
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range job.Attempts {
			ran := a.EndTime.AsTime().Sub(a.StartTime.AsTime())
			want += uint64((ran+time.Second-1)/time.Second) * uint64(job.Job.Status.NumCpus)
		}
	}
	if used := shares.Shares[0].CpuS; used != want || used < sleeps {
		t.Errorf("%d CPU-seconds are charged; the attempts used %d", used, want)
	}
}
