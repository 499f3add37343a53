package server

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// running submits a job for alice on new nodes and starts it.
func (c *cluster) running(alice *client.Client, name string, nodes ...string) (uint32, *apiv1.Fence) {
	c.t.Helper()
	id := submitOne(c.t, alice, name)
	return id, c.started(id, nodes...)
}

// started starts a job on new nodes.
func (c *cluster) started(id uint32, nodes ...string) *apiv1.Fence {
	c.t.Helper()
	var numbers []uint32
	var prepared []*apiv1.PreparedNode
	for _, node := range nodes {
		number, _ := c.join(node)
		numbers = append(numbers, number)
		prepared = append(prepared, &apiv1.PreparedNode{Node: number, Address: "10.0.0.1", Port: 4000})
	}
	fence := c.place(id, numbers...)
	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{
		JobId: id, Fence: fence, Prepared: prepared}}})
	return fence
}

// saved is a complete checkpoint of a step.
func saved(job uint32, fence *apiv1.Fence, step uint64, path string) *apiv1.Checkpoint {
	return &apiv1.Checkpoint{JobId: job, Fence: fence, Step: step, Path: path, ManifestHash: strings.Repeat("0a", 32)}
}

func commit(t *testing.T, c *client.Client, e *apiv1.Checkpoint) (*apiv1.Checkpoint, error) {
	t.Helper()
	answer, err := c.Checkpoints().CommitCheckpoint(t.Context(), &apiv1.CommitCheckpointRequest{RequestId: client.NewRequestID(), Checkpoint: e})
	return answer.GetCheckpoint(), err
}

func TestALedgerIsKeptForTheOwnerOfTheJob(t *testing.T) {
	c := newCluster(t, 2)
	alice, bob, root := c.user(1000, "alice"), c.user(2000, "bob"), c.user(0, "root")
	id, fence := c.running(alice, "a", "n1")
	for _, step := range []uint64{10, 20} {
		entry, err := commit(t, c.user(1000, "alice", c.members[1]), saved(id, fence, step, "/data/"+string(rune('0'+step/10))))
		if err != nil {
			t.Fatal(errdetail.Sentence(err))
		}
		if entry.Step != step || entry.CommitTime == nil || entry.Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE {
			t.Errorf("it was entered as %v", entry)
		}
	}
	for name, who := range map[string]*client.Client{"owner": alice, "operator": root} {
		list, err := who.Checkpoints().ListCheckpoints(t.Context(), &apiv1.ListCheckpointsRequest{JobId: id})
		if err != nil || len(list.Checkpoints) != 2 || list.Resume.GetPath() != "/data/2" {
			t.Errorf("%s: %v, %v", name, list, err)
		}
	}
	if list, err := bob.Checkpoints().ListCheckpoints(t.Context(), &apiv1.ListCheckpointsRequest{JobId: id}); errdetail.Reason(err) != "PERMISSION_DENIED" {
		t.Errorf("a stranger sees %v, %v", list, err)
	}
	if _, err := commit(t, bob, saved(id, fence, 30, "/data/3")); errdetail.Reason(err) != "PERMISSION_DENIED" {
		t.Errorf("a stranger enters a checkpoint: %v", err)
	}
	update := func(who *client.Client, path string, in *apiv1.UpdateCheckpointRequest) (*apiv1.Checkpoint, string) {
		in.RequestId, in.JobId, in.Path = client.NewRequestID(), id, path
		answer, err := who.Checkpoints().UpdateCheckpoint(t.Context(), in)
		return answer.GetCheckpoint(), errdetail.Reason(err)
	}
	pin := &apiv1.UpdateCheckpointRequest_Pin{Pin: true}
	if _, reason := update(bob, "/data/1", &apiv1.UpdateCheckpointRequest{Change: pin}); reason != "PERMISSION_DENIED" {
		t.Errorf("a stranger pins: %q", reason)
	}
	if entry, reason := update(alice, "/data/1", &apiv1.UpdateCheckpointRequest{Change: pin}); reason != "" || !entry.GetPinned() {
		t.Errorf("the owner pins: %v, %q", entry, reason)
	}
	pruned := &apiv1.UpdateCheckpointRequest_Pruned{Pruned: true}
	if _, reason := update(alice, "/data/2", &apiv1.UpdateCheckpointRequest{Change: pruned}); reason != "CHECKPOINT_NEEDED" {
		t.Errorf("the newest complete one of a running job is pruned: %q", reason)
	}
	if entry, reason := update(alice, "/data/2", &apiv1.UpdateCheckpointRequest{Change: &apiv1.UpdateCheckpointRequest_Torn{Torn: true}, Reason: "by hand"}); reason != "" || !entry.GetTorn() {
		t.Errorf("torn: %v, %q", entry, reason)
	}
	list, err := alice.Checkpoints().ListCheckpoints(t.Context(), &apiv1.ListCheckpointsRequest{JobId: id})
	if err != nil || list.Resume.GetPath() != "/data/1" {
		t.Errorf("the one before a torn one is next: %v, %v", list.GetResume(), err)
	}
}

func TestADeclaredDirectoryIsNotEntered(t *testing.T) {
	c := newCluster(t, 1)
	alice := c.user(1000, "alice")
	job := batch("a")
	job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/data/ckpt-%j"}}
	answer, err := alice.Jobs().SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{job}})
	if err != nil || answer.Results[0].Refusal != nil {
		t.Fatal(answer, err)
	}
	id := answer.Results[0].JobId
	fence := c.started(id, "n1")
	dir := fmt.Sprintf("/data/ckpt-%d", id)
	for _, path := range []string{dir, "/data"} {
		if _, err := commit(t, alice, saved(id, fence, 1, path)); errdetail.Reason(err) != "CHECKPOINT_INVALID" || !strings.Contains(errdetail.Sentence(err), "cannot be a checkpoint itself") {
			t.Errorf("%s: %v", path, err)
		}
	}
	if _, err := commit(t, alice, saved(id, fence, 1, dir+"/step-1")); err != nil {
		t.Errorf("what is in it: %v", err)
	}
}

func TestCheckpointsThatMakeNoSenseAreRefusedWithASentence(t *testing.T) {
	c := newCluster(t, 1)
	alice := c.user(1000, "alice")
	id, fence := c.running(alice, "a", "n1")
	for name, f := range map[string]struct {
		entry *apiv1.Checkpoint
		want  string
	}{
		"nothing":               {nil, "MALFORMED"},
		"another spelling":      {saved(id, fence, 1, "/data/../data/1"), "MALFORMED"},
		"a path with an escape": {saved(id, fence, 1, "/data/\x1b[2J"), "MALFORMED"},
		"a relative path":       {saved(id, fence, 1, "data"), "CHECKPOINT_INVALID"},
		"an unknown job":        {saved(id+7, fence, 1, "/data/1"), "JOB_UNKNOWN"},
		"an attempt to come":    {saved(id, &apiv1.Fence{Attempt: 2}, 1, "/data/1"), "FENCE_STALE"},
	} {
		if _, err := commit(t, alice, f.entry); errdetail.Reason(err) != f.want || len(errdetail.Sentence(err)) < 20 {
			t.Errorf("%s: %v, expected %s", name, err, f.want)
		}
	}
	if _, err := alice.Checkpoints().UpdateCheckpoint(t.Context(), &apiv1.UpdateCheckpointRequest{JobId: id, Path: "/data/1"}); errdetail.Reason(err) != "MALFORMED" {
		t.Errorf("a change that is none: %v", err)
	}
	if _, err := alice.Checkpoints().ListCheckpoints(t.Context(), &apiv1.ListCheckpointsRequest{JobId: id + 7}); errdetail.Reason(err) != "JOB_UNKNOWN" {
		t.Errorf("the ledger of no job: %v", err)
	}
}

func TestACheckpointIsEnteredOnceHoweverOftenTheAnswerIsLost(t *testing.T) {
	c := newCluster(t, 1)
	alice := c.user(1000, "alice")
	id, fence := c.running(alice, "a", "n1")
	c.members[0].loseAnswer.Store(2)
	if _, err := commit(t, alice, saved(id, fence, 1, "/data/1")); err != nil {
		t.Fatal(errdetail.Sentence(err))
	}
	if ledger := c.members[0].View().Ledger(id); len(ledger) != 1 {
		t.Errorf("the ledger is %v", ledger)
	}
}

func TestTheTimeOfJobsIsSplitFromTheirCommittedTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 2)
		alice, bob := c.user(1000, "alice"), c.user(2000, "bob")
		a, fence := c.running(alice, "a", "n1", "n2")
		if _, err := commit(t, alice, saved(a, fence, 1, "/data/1")); err != nil {
			t.Fatal(errdetail.Sentence(err))
		}
		c.running(alice, "b", "n3")
		waiting := submitOne(t, bob, "c")
		time.Sleep(1100 * time.Millisecond) // device-seconds are whole ones
		c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}})
		answer, err := bob.Goodput().GetGoodput(t.Context(), &apiv1.GetGoodputRequest{})
		if err != nil || len(answer.Jobs) != 3 {
			t.Fatalf("%v, %v", answer, err)
		}
		var devices uint64
		for _, g := range answer.Jobs {
			s := g.Split
			sum := s.QueuedMs + s.PreparingMs + s.LoadingMs + s.UsefulMs + s.RecomputedMs + s.DetectingMs + s.DecidingMs + s.IdleMs
			submitted := c.members[0].View().Job(g.JobId).Status.SubmitTime
			if all := uint64(answer.Info.StateTime.AsTime().UnixMilli() - submitted.AsTime().UnixMilli()); sum != all {
				t.Errorf("job %d: the parts add up to %d ms of %d: %v", g.JobId, sum, all, s)
			}
			if g.JobId == waiting != (s.UsefulMs == 0) {
				t.Errorf("job %d: %v", g.JobId, s)
			}
			devices += g.DeviceSeconds.UsefulMs
		}
		if got := answer.Sum.DeviceSeconds.GetUsefulMs(); got != devices || got < 3 { // two CPUs and one, for more than a second
			t.Errorf("the sum has %d useful device-seconds, and the jobs %d", got, devices)
		}
		answer, err = bob.Goodput().GetGoodput(t.Context(), &apiv1.GetGoodputRequest{Filter: &apiv1.JobFilter{Uids: []uint32{2000}}, SumOnly: true})
		if err != nil || len(answer.Jobs) != 0 || answer.Sum.DeviceSeconds.GetUsefulMs() != 0 {
			t.Errorf("bob's jobs alone: %v, %v", answer, err)
		}
	})
}
