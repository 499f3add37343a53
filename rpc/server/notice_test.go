package server

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func TestWhoWaitsForAStepHearsWhatIsWrongWithIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hearOfSilentNode(t, false, "node n2 is not responding; the step continues and waits for it until it is declared lost")
		hearOfSilentNode(t, true, "node n2 is lost; the step continues without it")
	})
}

func hearOfSilentNode(t *testing.T, noKill bool, want string) {
	c := newVirtualCluster(t, 2)
	n1, _ := c.join("n1")
	n2, epoch := c.join("n2")
	n3, _ := c.join("n3")
	alice := c.user(1000, "alice", c.members[1])
	submission := batch("a")
	submission.Script, submission.Spec.Kind, submission.Spec.Args = nil, apiv1.JobKind_JOB_KIND_RUN, []string{"train"}
	submission.Spec.NoKill, submission.Spec.Resources = noKill, &apiv1.ResourceRequest{NodesMin: 3}
	answer, err := alice.Jobs().SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{submission}})
	if err != nil || answer.Results[0].Refusal != nil {
		t.Fatal(err, answer)
	}
	id := answer.Results[0].JobId
	fence := c.place(id, n1, n2, n3)
	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{
		JobId: id, Fence: fence, Prepared: []*apiv1.PreparedNode{{Node: n1}, {Node: n2}, {Node: n3}}}}})
	ask := func(seen *string, waitMs uint32) *apiv1.GetStepResponse {
		t.Helper()
		answer, err := alice.Jobs().GetStep(t.Context(), &apiv1.GetStepRequest{JobId: id, Attempt: 1, WaitEndMs: waitMs, SeenNotice: seen})
		if err != nil {
			t.Fatal(err)
		}
		return answer
	}
	if got := ask(proto.String(""), 20).Notice; got != "" {
		t.Errorf("all is well, and the notice is %q", got)
	}
	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_LoseNode{LoseNode: &logv1.LoseNode{Node: n2, Epoch: epoch, Sentence: "silence"}}})
	began := time.Now()
	silent := ask(proto.String(""), 20_000).Notice
	if silent != want || time.Since(began) > 10*time.Second {
		t.Errorf("after %v the notice is %q", time.Since(began), silent)
	}
	if got := ask(&silent, 20).Notice; got != silent {
		t.Errorf("the notice is %q now", got)
	}
	if !noKill {
		return
	}
	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_FenceNode{FenceNode: &logv1.FenceNode{Node: n2, Epoch: epoch, PoweredOff: true}}})
	lost := ask(&silent, 20)
	if lost.Notice != "node n2 is lost; the step continues without it" || lost.Step.State != apiv1.StepState_STEP_STATE_RUNNING {
		t.Errorf("the notice is %q, the step %v", lost.Notice, lost.Step)
	}
	step := uint32(0)
	if _, err := alice.Jobs().CancelJobs(t.Context(), &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{JobIds: []uint32{id}}, Step: &step}); err != nil {
		t.Fatal(err)
	}
	if got := ask(&lost.Notice, 20_000).Notice; !strings.Contains(got, "n2") && got != "cancelled by alice" {
		t.Errorf("the notice is %q", got)
	}
	began = time.Now()
	if ask(nil, 200); time.Since(began) < 200*time.Millisecond {
		t.Error("who asks for the end alone is answered before")
	}
}
