package launch

import (
	"os/user"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// limited is a cluster of four nodes with a partition of another account (n1), one with limits of its own (n3, n4), and a quality of service for small jobs.
func limited(t *testing.T) *cluster.Cluster {
	c := cluster.Up(t, "--controllers", "1", "--nodes", "4")
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"add qos small MaxTRESPerJob=gres/gpu=8,node=2 MaxSubmitJobsPerUser=3 MaxWall=30", "add qos brief GrpTRES=gres/gpu=8 MaxWall=10", "add account other",
		"add account lab", "add user " + me.Username + " account=lab defaultaccount=lab", "modify account lab set qos=normal,small",
	} {
		c.Must(c.Dir, "sacctmgr", strings.Fields("-i "+line)...)
	}
	api := c.Client().Cluster()
	answer, err := api.GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	config := answer.Configuration
	config.Settings.EnforceAccounts = true
	config.Partitions = append(config.Partitions, &apiv1.Partition{Name: "theirs", Nodes: "n1", AllowAccounts: []string{"other"}},
		&apiv1.Partition{Name: "brief", Nodes: "n[3-4]", Qos: "brief"}, &apiv1.Partition{Name: "one", Nodes: "n2", AllowQos: []string{"normal", "small"}})
	if _, err := api.Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: config}); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestNoWayLeadsAroundALimit(t *testing.T) {
	t.Parallel()
	c := limited(t)
	// want is part of a refusal, or the partition, nodes, time limit and reason of each job.
	for _, test := range []struct{ words, update, want string }{
		{"-p theirs,main -t5", "", "main 1 5:00 None"},
		{"-p theirs", "", "may not use partition theirs"},
		{"-p brief,main -t20", "", "main 1 20:00 None"},
		{"-p brief,main -t5 -G8 -a1-2", "", "brief 1 5:00 None\nmain 1 5:00 None"},
		{"-p one,brief -t5 -G8 -a1-3", "", "brief 1 5:00 None\none 1 5:00 None\none,brief 1 5:00 Resources"},
		{"-q normal -t5", "", "main 1 5:00 None"},
		{"-q brief", "", "allowed: normal, small"},
		{"-q small -N2 --exclusive", "", "allows 8 GPUs for a job, and this one would have 16"},
		{"-q small -n200", "", "allows 2 nodes for a job, and this one would have 4"},
		{"-q small -N1-4 --gpus-per-node=8", "", "main 1 30:00 None"},
		{"-N1-4 --gpus-per-node=8", "QOS=small", "main 1 30:00 None"},
		{"-q small", "NumTasks=200", "main 4 30:00 QOSMaxNodePerJobLimit"},
		{"-a1-4", "QOS=small", "may have 3 jobs"},
		{"-q small", "Partition=theirs,one", "one 1 30:00 None"},
		{"-t20", "Partition=brief", "allows 600 seconds"},
		{"-t5 -N4 --ntasks-per-node=8", "NumNodes=2", "main 2 5:00 None"},
	} {
		t.Run(test.words+" "+test.update, func(t *testing.T) {
			c := c.For(t)
			defer idle(c)
			defer c.Must(c.Dir, "scancel", "-n", "wrap")
			out := c.Run(c.Dir, "sbatch", append(strings.Fields(test.words), "-H", "--parsable", "--wrap=sleep 600")...)
			id := strings.TrimSpace(out.Stdout)
			if out.Code == 0 && test.update != "" {
				out = c.Run(c.Dir, "scontrol", "update", "job="+id, test.update)
			}
			if out.Code != 0 {
				if !strings.Contains(out.Stderr, test.want) {
					t.Errorf("refused: %s", out.Stderr)
				}
				return
			}
			c.Must(c.Dir, "scontrol", "release", id)
			got := ""
			defer func() { t.Log(got) }()
			c.Eventually(20*time.Second, test.want, func() bool {
				got = c.Must(c.Dir, "squeue", "-h", "-S", "P", "-o", "%P %D %l %r %t")
				return !strings.Contains(got, "None PD") && strings.NewReplacer(" R\n", "\n", " PD\n", "\n").Replace(got+"\n") == test.want+"\n"
			})
		})
	}
	c.Must(c.Dir, "sacctmgr", "-i", "modify", "account", "lab", "set", "qos=small")
	if out := c.Run(c.Dir, "sbatch", "-t60", "--wrap=true"); !strings.Contains(out.Stderr, "qos small allows") {
		t.Errorf("confined to one quality of service, and naming none: %+v", out)
	}
}

func TestCancellingByPlaceSparesJobsThatAreElsewhere(t *testing.T) {
	t.Parallel()
	c := limited(t)
	id := c.Must(c.Dir, "sbatch", "--parsable", "-t5", "-p", "one,brief", "--wrap=sleep 600")
	c.WaitState(30*time.Second, id, "RUNNING")
	c.Must(c.Dir, "scontrol", "update", "nodename=n2", "state=drain", "reason=test")
	c.Must(c.Dir, "scontrol", "requeue", id)
	c.Eventually(time.Minute, "it has moved", func() bool { return c.Must(c.Dir, "squeue", "-h", "-o", "%t %N") == "R n3" })
	for i, filter := range []*apiv1.JobFilter{{Nodes: []string{"n2"}}, {Partitions: []string{"one"}}, {Nodes: []string{"n3"}}} {
		answer, err := c.Client().Jobs().CancelJobs(t.Context(), &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: filter})
		if err != nil || (len(answer.JobIds) > 0) != (i == 2) {
			t.Errorf("%v: %v, %v", filter, answer, err)
		}
	}
}
