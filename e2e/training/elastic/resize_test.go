package elastic

import (
	"strconv"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const tellSize = `echo "attempt $MUSTER_ATTEMPT: $(srun printenv SLURMD_NODENAME | sort | xargs)."; srun sleep 600`

func TestARunningJobShrinksAndItsScriptGoesOn(t *testing.T) {
	t.Parallel()
	s := startSite(t, "5")
	id := s.submit(`echo began; srun sleep 600
		echo "then $(srun printenv SLURMD_NODENAME | sort | xargs)."
		until [ -e go ]; do sleep 0.1; done
		. ./slurm_job_${SLURM_JOB_ID}_resize.sh; echo "last $SLURM_JOB_NODELIST $(srun -n2 printenv SLURMD_NODENAME | sort | xargs)."`, "-N4")
	s.Eventually(patience, "the step runs", func() bool { return strings.Contains(s.Must(s.Dir, "squeue", "-s"), id+".0") })
	other := s.submit("echo on $SLURMD_NODENAME")
	for setting, remedy := range map[string]string{"NumNodes=5": "--elastic", "NodeList=n3": "keep that node", "NodeList=n1": "name some of n[2-5]"} {
		if answer := s.Run(s.Dir, "scontrol", "update", "JobId="+id, setting); answer.Code == 0 || !strings.Contains(answer.Stderr, remedy) {
			t.Errorf("%s: %+v", setting, answer)
		}
	}
	s.Must(s.Dir, "scontrol", "update", "JobId="+id, "NumNodes=3")
	s.awaitOutput(id, "then n2 n3 n4.")
	s.awaitOutput(other, "on n5")
	s.Must(s.Dir, "scontrol", "update", "JobId="+id, "NodeList=n2,n4")
	s.touch("go")
	s.awaitOutput(id, "last n[2,4] n2 n4.")
	s.WaitState(patience, id, "COMPLETED")
	if records := s.Must(s.Dir, "sacct", "-DXnP", "-j", id, "-o", "state,nnodes"); records != "RESIZING|4\nRESIZING|3\nCOMPLETED|2" {
		t.Errorf("sacct has\n%s", records)
	}
}

func TestANoKillStepOutlivesAShrinkAndItsJobIsReportedAtEachSize(t *testing.T) {
	t.Parallel()
	s := startSite(t, "5")
	id := s.submit(`srun -k -K sh -c 'sleep 3; echo up; until [ -e go ]; do sleep 0.1; done; echo "$SLURMD_NODENAME is through"'`, "-N4")
	s.awaitOutput(id, "up")
	s.Must(s.Dir, "scontrol", "update", "JobId="+id, "NumNodes=2")
	s.Eventually(patience, "two nodes are free", func() bool { return s.Must(s.Dir, "sinfo", "-ht", "idle", "-o", "%D") == "3" })
	s.touch("go")
	s.awaitOutput(id, "n3 is through")
	report := s.Must(s.Dir, "sreport", "-nP", "-t", "seconds", "-T", "node", "cluster", "utilization", "start=now-1hours", "end=now+1hours", "format=allocated")
	if used, _ := strconv.Atoi(report); used < 4*2 {
		t.Errorf("four nodes for 3 s are reported as %q", report)
	}
}

func TestLaterStepsOfANoKillJobRunOnTheNodesThatAreLeft(t *testing.T) {
	t.Parallel()
	s := startSite(t, "4")
	id := s.submit(`srun sh -c 'echo up $SLURM_NODEID; until [ -e go ]; do sleep 0.1; done'
		echo "then $(srun printenv SLURMD_NODENAME | sort | xargs)."`, "-N3", "--ntasks-per-node=2", "--no-kill")
	s.awaitOutput(id, "up 1")
	s.Dev("kill", "n3")
	s.touch("go")
	s.awaitOutput(id, "then n2 n2 n4 n4.")
}

func TestAnElasticJobFollowsFailuresPreemptionDrainsAndItsOwner(t *testing.T) {
	t.Parallel()
	s := startSite(t, "5")
	s.configure(func(c *apiv1.Configuration) {
		c.Partitions = append(c.Partitions, &apiv1.Partition{Name: "urgent", Nodes: "ALL", PriorityTier: 9})
		c.Settings.PreemptMode = apiv1.PreemptMode_PREEMPT_MODE_CANCEL
	})
	id := s.submit(tellSize, "-N2-4", "--elastic", "--grow-interval=1s", "--stalled-tries=9")
	s.awaitOutput(id, "attempt 1: n2 n3 n4 n5.")

	if answer := s.Run(s.Dir, "scontrol", "update", "JobId="+id, "NumNodes=5-8"); answer.Code == 0 {
		t.Error("a range was accepted in which the job could never restart")
	}

	s.Dev("kill", "n3")
	s.awaitOutput(id, "attempt 2: n2 n4 n5.")
	s.Dev("start", "n3")
	s.awaitOutput(id, "attempt 3: n2 n3 n4 n5.")

	urgent := s.submit("echo urgent; until [ -e done ]; do sleep 0.1; done", "-purgent", "--nodelist=n2,n5")
	s.awaitOutput(urgent, "urgent")
	s.awaitOutput(id, "attempt 4: n3 n4.")
	s.Must(s.Dir, "scontrol", "update", "JobId="+id, "NumNodes=2")

	// No replacement is at hand until the urgent job ends.
	s.Must(s.Dir, "scontrol", "update", "NodeName=n4", "State=DRAIN", "Reason=fans")
	s.Dev("kill", s.Leader())
	if attempts := s.Must(s.Dir, "sacct", "-DXnP", "-j", id, "-o", "state"); strings.Count(attempts, "\n") != 3 || !strings.HasSuffix(attempts, "RUNNING") {
		t.Errorf("the job did not wait for a replacement:\n%s", attempts)
	}
	s.touch("done")
	s.awaitOutput(id, "attempt 5: n3 n5.", "attempt 5: n2 n3.")

	s.Must(s.Dir, "scontrol", "update", "JobId="+id, "NumNodes=1")
	s.awaitOutput(id, "attempt 6: n5.", "attempt 6: n2.")
}

func TestADrainedJobHoldsItsReplacementAgainstTheQueue(t *testing.T) {
	t.Parallel()
	s := startSite(t, "4")
	id := s.submit(`trap '' TERM; echo "attempt $MUSTER_ATTEMPT: $SLURM_JOB_NODELIST."; until [ -e leave.$MUSTER_ATTEMPT ]; do sleep 0.1; done; exit 1`, "-N2", "--requeue")
	s.awaitOutput(id, "attempt 1: n[2-3].")
	s.Must(s.Dir, "muster", "nodes", "drain", "n3", "--reason", "fans", "--within", "2m")
	s.Eventually(patience, "the replacement is held", func() bool { return s.Must(s.Dir, "sinfo", "-hn", "n4", "-o", "%T") != "idle" })
	other := s.submit("sleep 600")
	s.touch("leave.1")
	s.awaitOutput(id, "attempt 2: n[2,4].")
	if state, _ := s.JobState(other); state != "PENDING" {
		t.Errorf("the other job is %s", state)
	}
}
