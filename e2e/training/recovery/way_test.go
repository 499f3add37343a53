package recovery

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// TestAJobMakesWayAndResumes: a job of a higher tier needs the only node. The one that runs there is told, saves, says so and is ended at once, long before
// its time is over; when the node is free again it resumes from what it saved. Then a reservation keeps others out until it is gone.
func TestAJobMakesWayAndResumes(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	api := c.Client()
	urgentTier(t, api, apiv1.PreemptMode_PREEMPT_MODE_REQUEUE)
	script := c.Script("model", `#!/bin/sh
echo "attempt $MUSTER_ATTEMPT from step $MUSTER_CHECKPOINT_STEP"
[ $MUSTER_ATTEMPT = 1 ] || exec sleep 600
until [ -e "$MUSTER_NOTICE_FILE" ]; do sleep 0.1; done
mkdir -p saved/7 && echo 7 > saved/7/weights
muster checkpoint commit saved/7 --step 7 --final
exec sleep 600
`)
	says := func(text string) {
		t.Helper()
		c.Eventually(cluster.Slack(20*time.Second), "the job says: "+text, func() bool {
			out, _ := os.ReadFile(filepath.Join(c.Dir, "model.out"))
			return strings.Contains(string(out), text)
		})
	}
	id := c.Must(c.Dir, "sbatch", "--parsable", "--exclusive", "-o", "model.out", script)
	says("attempt 1 from step \n")
	c.Must(c.Dir, "srun", "-p", "urgent", "--exclusive", "-n1", "true")
	says("attempt 2 from step 7\n")
	if told := c.Must(c.Dir, "sacct", "-D", "-X", "-n", "-P", "-j", id, "-o", "state"); !strings.HasPrefix(told, "PREEMPTED\n") {
		t.Errorf("sacct says:\n%s", told)
	}

	c.Must(c.Dir, "scancel", id)
	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=course", "StartTime=now", "Duration=60", "Nodes=ALL", "Users=nobody", "Flags=IGNORE_JOBS")
	if told := c.Must(c.Dir, "sinfo", "-T"); !strings.Contains(told, "course") || !strings.Contains(told, "  ACTIVE  ") {
		t.Errorf("sinfo -T says:\n%s", told)
	}
	if out := c.Run(c.Dir, "sbatch", "--reservation=course", script); out.Code == 0 || !strings.Contains(out.Stderr, "it is for users nobody") {
		t.Errorf("somebody else's reservation: %+v", out)
	}
	waits := c.Must(c.Dir, "sbatch", "--parsable", "--wrap=exit 0")
	number, err := strconv.ParseUint(waits, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	c.Eventually(cluster.Slack(10*time.Second), "a job says that the node is reserved", func() bool {
		answer, err := api.Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: uint32(number)})
		return err == nil && strings.Contains(answer.Job.Status.Sentence, "reserved (course")
	})
	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=mine", "StartTime=now+2days", "Duration=60", "Nodes=ALL", "Users="+c.Must(c.Dir, "squeue", "-h", "-j", waits, "-o", "%u"))
	mine := c.Must(c.Dir, "sbatch", "--parsable", "--reservation=mine", "-t5", "--wrap=exit 0")
	if told := c.Must(c.Dir, "squeue", "-h", "-R", "mine", "-o", "%i %v"); told != mine+" mine" {
		t.Errorf("the jobs of a reservation: %q", told)
	}
	c.Must(c.Dir, "scancel", mine)
	c.Must(c.Dir, "scontrol", "delete", "ReservationName=mine")
	c.Must(c.Dir, "scontrol", "delete", "ReservationName=course")
	c.Eventually(cluster.Slack(10*time.Second), "it runs when the reservation is gone", func() bool {
		return strings.Contains(c.Must(c.Dir, "scontrol", "show", "job", waits), "JobState=COMPLETED")
	})
}

// urgentTier adds a partition for whose jobs others make way.
func urgentTier(t *testing.T, api *client.Client, mode apiv1.PreemptMode) {
	t.Helper()
	known, err := api.Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	configuration := proto.CloneOf(known.Configuration)
	configuration.Partitions = append(configuration.Partitions, &apiv1.Partition{Name: "urgent", Nodes: "ALL", PriorityTier: 9})
	configuration.Settings.PreemptMode, configuration.Settings.PreemptGraceS = mode, 600
	if _, err := api.Cluster().Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration}); err != nil {
		t.Fatal(err)
	}
}

// TestAJobIsSuspendedAndGoesOn: its processes stand still on all nodes, for longer than its time limit, while the leader and an agent are killed. Then the
// same processes go on, and a later step has the rest of the time.
func TestAJobIsSuspendedAndGoesOn(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "2")
	api, patience := c.Client(), cluster.Slack(20*time.Second)
	urgentTier(t, api, apiv1.PreemptMode_PREEMPT_MODE_SUSPEND)
	read := func(name string) string {
		out, _ := os.ReadFile(filepath.Join(c.Dir, name))
		return strings.TrimSpace(string(out))
	}
	id := c.Must(c.Dir, "sbatch", "--parsable", "-N2", "-c64", c.Script("low", `#!/bin/sh
srun bash -c 'echo $$ >pid.$SLURMD_NODENAME; until [ -e enough ]; do sleep 0.1; done' &&
srun -N1 -n1 sh -c 'sleep 1; echo later >later; sleep 600'
`))
	c.Eventually(patience, "both ranks run", func() bool { return read("pid.n1") != "" && read("pid.n2") != "" })
	urgent := c.Must(c.Dir, "sbatch", "--parsable", "-p", "urgent", "-w", "n2", "--wrap=sleep 600")
	c.WaitState(patience, urgent, "RUNNING")
	stopped := func() bool {
		one, _ := os.ReadFile("/proc/" + read("pid.n1") + "/status")
		two, _ := os.ReadFile("/proc/" + read("pid.n2") + "/status")
		return strings.Count(string(one)+string(two), "T (stopped)") == 2
	}
	c.Eventually(patience, "both stand still", stopped)
	if told := c.Must(c.Dir, "squeue", "-h", "-j", id, "-o", "%t %T"); told != "S SUSPENDED" {
		t.Errorf("squeue says %q", told)
	}
	ran, _ := strconv.Atoi(c.Must(c.Dir, "sacct", "-X", "-n", "-P", "-j", id, "-o", "elapsedraw"))
	left := cluster.Slack(4 * time.Second)
	over := time.Now().Add(left + time.Second)
	if _, err := api.Jobs().UpdateJob(t.Context(), &apiv1.UpdateJobRequest{RequestId: client.NewRequestID(), JobIds: []uint32{1},
		Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: uint32(ran) + uint32(left.Seconds())}}); err != nil {
		t.Fatal(err)
	}
	c.Dev("kill", "leader")
	pid, _ := strconv.Atoi(read("pid.n1"))
	for pid, signal := range map[int]syscall.Signal{c.Process("n2").Pid: syscall.SIGKILL, pid: syscall.SIGCONT} { // Its user can't let it go on.
		if err := syscall.Kill(pid, signal); err != nil {
			t.Fatal(err)
		}
	}
	c.Eventually(patience, "the agent is gone", func() bool { return !c.Process("n2").Alive })
	c.Dev("start", "n2")
	c.Eventually(patience, "they stand still beyond the limit", func() bool { return time.Now().After(over) && stopped() })
	c.Script("enough", "")
	c.Must(c.Dir, "scancel", urgent)
	c.WaitState(patience, id, "TIMEOUT")
	if read("later") == "" {
		t.Errorf("the later step had no time: %s", read("slurm-"+id+".out"))
	}
}
