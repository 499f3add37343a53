package recovery

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	userCode = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	inPlace  = apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
)

// TestATrainingGoesOnWhereItWas disturbs trainings in several ways. However they are disturbed they learn what an undisturbed one learns.
func TestATrainingGoesOnWhereItWas(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "3")
	reference := train(t, c, "reference", "", nil)
	reference.completes()
	for _, test := range []struct {
		name    string
		disturb func(*testing.T, *cluster.Cluster) *training
	}{
		{"a rank is killed", killed},
		{"the newest checkpoint is torn", torn},
		{"a rank hangs", hung},
		{"a node is drained, and the training leaves", left},
		{"a node is drained, and the script answers", answered},
		{"the node that knows the checkpoints is lost", lost},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := test.disturb(t, c.For(t))
			r.completes()
			r.learnsAs(reference)
		})
	}
}

// killed loses a rank, as by a crash: the job begins again on its nodes, from the checkpoint that was saved last.
func killed(t *testing.T, c *cluster.Cluster) *training {
	r := train(t, c, "killed", "", func(s *apiv1.JobSpec) { s.Recovery = after(userCode, inPlace) })
	c.Eventually(cluster.Slack(30*time.Second), "four checkpoints are saved", func() bool { return len(r.saved()) >= 4 })
	r.signal(0, syscall.SIGSTOP) // It would fail of the other's end within a millisecond, which a busy machine may notice first.
	r.signal(1, syscall.SIGKILL)
	at := time.Now()
	c.Eventually(cluster.Slack(30*time.Second), "it runs again", func() bool { return r.attempt(2).GetStartTime() != nil })
	first, second := r.attempt(1), r.attempt(2)
	t.Logf("from the kill to the next start: %v", second.StartTime.AsTime().Sub(at))
	if first.Action != inPlace || first.Failure != userCode {
		t.Errorf("the first attempt ended by %v, and then %v", first.Failure, first.Action)
	}
	if was, is := first.Placement.Groups, second.Placement.Groups; !slices.EqualFunc(was, is, func(a, b *apiv1.NodeGroup) bool { return slices.Equal(a.Nodes, b.Nodes) }) {
		t.Errorf("it ran on %v, and goes on on %v", was, is)
	}
	if failed := r.job().Steps[0].GetFirstFailure(); failed.GetRank() != 1 || failed.GetSignal() != 9 {
		t.Errorf("the first failure is %v, not rank 1 with signal 9", failed)
	}
	newest := r.resumesFromTheNewest(second)
	r.says("attempt 1 ended: user_code: task 1 on node n", " was ended by signal 9; it resumes from "+newest, "resumed from "+newest)
	return r
}

// torn damages the newest checkpoint while nothing runs, as a crash of a file server does: the one before it is taken.
func torn(t *testing.T, c *cluster.Cluster) *training {
	r := train(t, c, "torn", "", func(s *apiv1.JobSpec) { s.Recovery = after(userCode, apiv1.RecoveryAction_RECOVERY_ACTION_HOLD) })
	c.Eventually(cluster.Slack(30*time.Second), "four checkpoints are saved", func() bool { return len(r.saved()) >= 4 })
	r.signal(0, syscall.SIGKILL)
	c.Eventually(cluster.Slack(30*time.Second), "the job is held", func() bool { return r.job().Job.Status.Held != 0 && !r.job().Job.Status.Completing })
	saved, known := r.saved(), r.ledger()
	newest, next := saved[len(saved)-1], saved[len(saved)-2]
	if len(known) == 0 || known[len(known)-1].Path != newest {
		t.Fatalf("the ledger has %v; %s was saved before the job was accounted for", known, newest)
	}
	if err := os.Truncate(newest, 1000); err != nil {
		t.Fatal(err)
	}
	update := &apiv1.UpdateJobRequest{RequestId: client.NewRequestID(), JobIds: []uint32{r.id}, Change: &apiv1.UpdateJobRequest_Hold{Hold: false}}
	if _, err := r.api.Jobs().UpdateJob(t.Context(), update); err != nil {
		t.Fatal(err)
	}
	c.Eventually(cluster.Slack(30*time.Second), "it runs again", func() bool { return r.attempt(2).GetStartTime() != nil })
	if from := r.attempt(2).GetResume().GetPath(); from != next {
		t.Errorf("it resumes from %q, not from %s", from, next)
	}
	r.says("resumed from " + next)
	return r
}

// hung stops a rank, for which the others wait: the job asked to be ended when it shows no progress for 25 seconds. Meanwhile its old checkpoints
// are removed, which takes up to 20 seconds: 15 until the newest have settled, and 5 until the next scan.
func hung(t *testing.T, c *cluster.Cluster) *training {
	r := train(t, c, "hung", "", func(s *apiv1.JobSpec) {
		s.Resources.NodesMin, s.Checkpoint.Keep = 1, 3
		s.Recovery = &apiv1.RecoveryPolicy{Hang: &apiv1.HangDetection{TimeoutS: 25, File: filepath.Join(c.Dir, "%x.out")}}
	})
	c.Eventually(cluster.Slack(30*time.Second), "five checkpoints are saved", func() bool { return len(r.saved()) >= 5 })
	r.signal(1, syscall.SIGSTOP)
	at := time.Now()
	c.Eventually(cluster.Slack(30*time.Second), "three checkpoints are left", func() bool { return len(r.saved()) == 3 })
	c.Eventually(cluster.Slack(60*time.Second), "it runs again", func() bool { return r.attempt(2).GetStartTime() != nil })
	t.Logf("from the stop to the next start: %v", r.attempt(2).StartTime.AsTime().Sub(at))
	if first := r.attempt(1); first.Failure != apiv1.FailureClass_FAILURE_CLASS_HANG || first.Action != inPlace {
		t.Errorf("the first attempt ended by %v (%s), and then %v", first.Failure, first.EndSentence, first.Action)
	}
	r.says("attempt 1 ended: hang: ", "resumed from ")
	return r
}

// left is a training whose node is drained with ten minutes for its work. It reads that, saves and ends with an error: that is no failure.
func left(t *testing.T, c *cluster.Cluster) *training {
	r := train(t, c, "left", "", nil)
	c.Eventually(cluster.Slack(30*time.Second), "two checkpoints are saved", func() bool { return len(r.saved()) >= 2 })
	drain(r)
	return r
}

// answered has a script that goes on after the training has left: it answers, so that nobody waits for the ten minutes.
func answered(t *testing.T, c *cluster.Cluster) *training {
	r := train(t, c, "answered", `#!/bin/sh
[ "$MUSTER_ATTEMPT" = 1 ] && slower="--pace 100ms"
srun $TRAIN $slower && exit
muster notice && muster checkpoint commit --final && sleep 600
`, nil)
	c.Eventually(cluster.Slack(30*time.Second), "a checkpoint is in the ledger while the job runs", func() bool { return len(r.ledger()) > 0 })
	name := drain(r)
	if first := r.attempt(1); !first.Notice.GetSaved() {
		t.Errorf("the first attempt did not answer the notice %v", first.Notice)
	}
	r.says(fmt.Sprintf("Job %d will be stopped in 59", r.id), ": node "+name+" is drained: new fans", "Recorded step")
	return r
}

// drain drains the second node of a training until it runs elsewhere, and returns the node's name.
func drain(r *training) string {
	name := r.job().Shares[1].Node
	change := func(change *apiv1.UpdateNodesRequest) {
		change.RequestId, change.Names = client.NewRequestID(), []string{name}
		if answer, err := r.api.Cluster().UpdateNodes(r.t.Context(), change); err != nil || len(answer.Refusals) > 0 {
			r.t.Fatalf("%v, %v", answer, err)
		}
	}
	at := time.Now()
	change(&apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "new fans", EndWorkAfterS: 600})
	r.c.Eventually(cluster.Slack(60*time.Second), "it runs again", func() bool { return r.attempt(2).GetStartTime() != nil })
	r.t.Logf("from the drain to the next start: %v", r.attempt(2).StartTime.AsTime().Sub(at))
	if first := r.attempt(1); first.Failure != apiv1.FailureClass_FAILURE_CLASS_PREEMPTION {
		r.t.Errorf("the first attempt ended by %v (%s)", first.Failure, first.EndSentence)
	}
	r.says("told to end; the progress is saved", "resumed from ")
	change(&apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}})
	return name
}

// lost kills the node that looks for checkpoints, before it has looked once: whoever takes its place finds what was saved.
func lost(t *testing.T, c *cluster.Cluster) *training {
	r := train(t, c, "lost", "", func(s *apiv1.JobSpec) { s.AutomaticRecovery, s.Checkpoint.ScanIntervalS = true, 3600 })
	c.Eventually(cluster.Slack(30*time.Second), "four checkpoints are saved", func() bool { return len(r.saved()) >= 4 })
	if known := r.ledger(); len(known) > 0 {
		t.Errorf("somebody has looked already: %v", known)
	}
	name := r.job().Shares[0].Node
	c.Dev("kill", name)
	at := time.Now()
	c.Eventually(cluster.Slack(60*time.Second), "it runs again", func() bool { return r.attempt(2).GetStartTime() != nil })
	second := r.attempt(2)
	t.Logf("from the kill to the next start: %v", second.StartTime.AsTime().Sub(at))
	r.says("attempt 1 ended: hardware: ", "resumed from "+r.resumesFromTheNewest(second))
	if by := second.Resume.GetAttempt(); by != 1 {
		t.Errorf("attempt %d is said to have saved it, not 1", by)
	}
	return r
}

func TestAJobQueuesItselfAgain(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	script := c.Script("again", `#!/bin/sh
echo "restart ${SLURM_RESTART_COUNT:-none}, $MUSTER_RESTART_REASON"
muster heartbeat --step 7 && echo heard
[ -n "$SLURM_RESTART_COUNT" ] && exit
scontrol requeue $SLURM_JOB_ID
sleep 600
`)
	id := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", "-o", "again.out", script)
	c.WaitState(cluster.Slack(30*time.Second), id, "COMPLETED")
	text, err := os.ReadFile(filepath.Join(c.Dir, "again.out"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"restart none, \nheard\n", "\nmuster: attempt 2 of job " + id + " begins on n1; attempt 1 ended: requeued: ", "\nrestart 1, requeued: "} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the output does not say %q:\n%s", want, text)
		}
	}
}

// A script that queues itself again when it is told to end can neither undo its cancellation nor a --no-requeue.
func TestAJobThatMustNotBeginAgainCannotQueueItself(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	script := c.Script("stubborn", `#!/bin/sh
trap 'scontrol requeue $SLURM_JOB_ID; echo "told to end: $?"; exit' TERM
[ -n "$1" ] && { scontrol requeue $SLURM_JOB_ID; echo "never: $?"; exit; }
echo ready
while :; do sleep 0.1; done
`)
	output := func(name string) string {
		text, err := os.ReadFile(filepath.Join(c.Dir, name))
		if err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
		return string(text)
	}
	id := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", "-o", "cancelled.out", script)
	c.Eventually(cluster.Slack(30*time.Second), "the trap is set", func() bool { return strings.Contains(output("cancelled.out"), "ready\n") })
	c.Must(c.Dir, "scancel", id)
	c.WaitState(cluster.Slack(30*time.Second), id, "CANCELLED")
	if text := output("cancelled.out"); !strings.Contains(text, "Job/step already completing or completed") || !strings.HasSuffix(text, " for job "+id+"\ntold to end: 1\n") {
		t.Errorf("the cancelled script says:\n%s", text)
	}
	id = c.Must(c.Dir, "sbatch", "--parsable", "--no-requeue", "-o", "never.out", script, "never")
	c.WaitState(cluster.Slack(30*time.Second), id, "COMPLETED")
	if text := output("never.out"); !strings.HasPrefix(text, "Requested operation is presently disabled") || !strings.HasSuffix(text, " for job "+id+"\nnever: 1\n") {
		t.Errorf("the script with --no-requeue says:\n%s", text)
	}
}
