package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// defaultChat is what `muster webhook add --chat` sends.
func defaultChat() *apiv1.Webhook {
	chat := testWebhook("chat", "job.needs_intervention", "job.restarted", "job.quiet", "job.group_stopped", "node.needs_intervention")
	chat.Chat = true
	return chat
}

// newChatRig has a default chat, a webhook "all", and a job that runs.
func newChatRig(t *testing.T, at uint32) *remedyRig {
	r := newRemedyRig(t, at, 2, &apiv1.RecoveryPolicy{})
	r.must(root, webhookAddition(defaultChat(), false))
	r.must(root, webhookAddition(testWebhook("all"), false))
	r.launch()
	return r
}

// takeEvents returns a webhook's backlog, and acknowledges it.
func (r *rig) takeEvents(name string) (events []*apiv1.WebhookEvent) {
	v := r.check()
	status := v.Webhook(name).Status
	for sequence := status.Delivered + 1; sequence <= newestSequence(status); sequence++ {
		events = append(events, v.WebhookEvent(name, sequence))
	}
	r.must(member, r.acknowledgement(name, newestSequence(status)))
	return events
}

// expectChat compares the chat's backlog with the beginnings of lines "TYPE xRESTARTS CLASS: CAUSE MESSAGE".
func (r *rig) expectChat(want ...string) {
	r.t.Helper()
	var got []string
	for _, event := range r.takeEvents("chat") {
		job := event.Data.Job
		line := fmt.Sprintf("%s x%d %s: %s %s", event.Type, job.Interruptions.GetCount(), job.FailureClass, job.CauseMessage, job.Message)
		got = append(got, strings.Join(strings.Fields(line), " "))
	}
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		r.t.Errorf("the chat got\n%q, want\n%q", got, want)
	}
}

func (r *remedyRig) review() {
	r.must(member, &logv1.ReviewAttempt{JobId: r.job, Attempt: r.attempt().Number})
}

func (r *remedyRig) endAttemptAs(class apiv1.FailureClass, cause string) {
	r.must(member, &logv1.EndAttempt{JobId: r.job, Fence: r.attempt().Fence, Failure: class, Sentence: cause})
	r.reapEverywhere(r.job)
}

func TestChatHearsTheCauseOfAnInterruptionAndThenThatTheJobTrains(t *testing.T) {
	r := newChatRig(t, level.Attention)
	r.trainTo(100)
	r.expectChat()
	r.crashScript()
	r.launch()
	r.expectChat("job.restarted x1 user_code: " + r.m.s.Attempt(r.job, 1).Diagnosis.CauseMessage)
	r.wait(120)
	r.review()
	r.expectChat() // It runs, but does not train yet.
	r.reportStep(101)
	r.trainTo(200)
	r.expectChat("job.recovered x1 : it trains again, at step 101")

	r.trainTo(300)
	r.endAttemptAs(classHardware, "node n1 is dead")
	r.expectChat("job.restarted x1 hardware: node n1 is dead")
}

func TestAJobWithoutSignsOfProgressIsSaidToRunAgain(t *testing.T) {
	r := newChatRig(t, level.Attention)
	r.crashScript()
	r.launch()
	r.wait(20)
	r.review()
	r.expectChat("job.restarted x1 user_code")
	r.wait(10)
	r.review()
	r.review()
	r.expectChat("job.recovered x1 : it runs again")
}

func TestACrashLoopIsSummedUpForChatsOnlyAlsoFromASnapshot(t *testing.T) {
	r := newChatRig(t, level.Attention)
	step := uint64(0)
	loop := func(times int) {
		for range times {
			step += 100
			r.reportStep(step)
			r.commit(r.job, r.attempt().Fence, step)
			r.crashScript()
			r.restore() // A new leader has only the replicated state.
			r.launch()
		}
	}
	loop(7)
	r.expectChat("job.restarted x1 user_code", "job.recovered x1", "job.restarted x2 user_code")
	restarts := slices.DeleteFunc(r.takeEvents("all"), func(e *apiv1.WebhookEvent) bool { return e.Type != "job.restarted" })
	if len(restarts) != 7 {
		t.Errorf("a program's webhook heard of %d restarts, want 7", len(restarts))
	}
	r.wait(600)
	r.crashScript()
	r.launch()
	r.expectChat("job.restarted x8 user_code")
	r.trainTo(step + 100)
	r.expectChat() // The last attempt ran longer than this one has so far.
	r.trainTo(step + 200)
	r.expectChat("job.recovered x8 : it trains again")
}

func TestAJobThatFailsAtEveryStartIsListedAndAnnouncedOnce(t *testing.T) {
	r := newChatRig(t, level.Attention)
	r.trainTo(100)
	for r.status(r.job).Intervention == nil {
		if listed := slices.Collect(r.check().JobsWithIntervention()); len(listed) > 0 || r.attempt().Number > 20 {
			t.Fatalf("in attempt %d, %d jobs are listed", r.attempt().Number, len(listed))
		}
		r.crashScript()
		r.launch()
	}
	r.expectChat("job.restarted x1 user_code", "job.needs_intervention")
	if listed := slices.Collect(r.check().JobsWithIntervention()); len(listed) != 1 {
		t.Errorf("%d jobs are listed", len(listed))
	}
	r.must(root, &logv1.CancelJobs{JobIds: []uint32{r.job}})
	r.reapEverywhere(r.job)
	r.expectChat()
	if listed := slices.Collect(r.check().JobsWithIntervention()); len(listed) > 0 {
		t.Errorf("a cancelled job is listed: %s", text(listed[0].Status))
	}
}

func TestOnlyARunWithCheckpointsTellsTheChatOfItsTimeout(t *testing.T) {
	for hasSaved, want := range map[bool][]string{true: {"job.ended_early x0 time_limit"}, false: nil} {
		r := newChatRig(t, level.Attention)
		if hasSaved {
			r.trainTo(100)
		}
		r.endAttemptAs(apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, "the time limit was reached")
		if s := r.status(r.job); s.State != apiv1.JobState_JOB_STATE_TIMEOUT {
			t.Fatalf("the job is %s", text(s))
		}
		r.expectChat(want...)
	}
}

func TestOnlyADefaultChatGetsTheNewEventsWhenTheLevelIsRaised(t *testing.T) {
	r := newChatRig(t, level.Attention-1)
	chosen := testWebhook("chosen", "job.restarted")
	chosen.Chat = true
	r.must(root, webhookAddition(chosen, false))
	for range 2 {
		r.crashScript()
		r.launch()
	}
	r.expectChat("job.restarted x0 :", "job.restarted x0 :")
	r.must(member, &logv1.AnnounceMember{Member: &apiv1.Member{Id: "c1", Name: "c1", SupportedLevel: level.Attention}})
	r.must(root, &logv1.RaiseLevel{Level: level.Attention})
	for name, want := range map[string]bool{"chat": true, "chosen": false} {
		if types := r.check().Webhook(name).Webhook.EventTypes; slices.Contains(types, "job.recovered") != want {
			t.Errorf("%s selects %v", name, types)
		}
	}
}

func TestAWebhookHearsOfAMatterOnceUntilItIsForgotten(t *testing.T) {
	r := newChatRig(t, level.Attention)
	r.takeEvents("all")
	alarm := &logv1.AnnounceAttention_Matter{Key: "a", Item: &apiv1.AttentionItem{Message: "reservation r lacks nodes"}}
	gone := &logv1.AnnounceAttention_Matter{Key: "a"}
	for i, step := range []struct {
		matters []*logv1.AnnounceAttention_Matter
		want    int
	}{
		{[]*logv1.AnnounceAttention_Matter{gone}, 0}, {[]*logv1.AnnounceAttention_Matter{alarm}, 1},
		{[]*logv1.AnnounceAttention_Matter{gone}, 0}, {[]*logv1.AnnounceAttention_Matter{alarm}, 0},
		{nil, 0}, {[]*logv1.AnnounceAttention_Matter{alarm}, 1},
	} {
		r.must(member, &logv1.AnnounceAttention{Matters: step.matters})
		if got, unasked := r.takeEvents("chat"), r.takeEvents("all"); len(got) != step.want || len(unasked) > 0 {
			t.Errorf("step %d: the chat got %v, and a webhook that did not select the type %v", i, got, unasked)
		}
	}
}
