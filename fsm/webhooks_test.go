package fsm

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func newestSequence(s *apiv1.WebhookStatus) uint64 { return s.Delivered + uint64(s.Backlog) }

func testWebhook(name string, selectors ...string) *apiv1.Webhook {
	secret := "whsec_" + base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{7}, 32))
	return &apiv1.Webhook{Name: name, Url: "https://localhost/hook", Secret: secret, EventTypes: selectors}
}

func webhookAddition(w *apiv1.Webhook, replace bool) *logv1.ChangeWebhook {
	return &logv1.ChangeWebhook{Change: &logv1.ChangeWebhook_Add{Add: &apiv1.AddWebhookRequest{Webhook: w, Replace: replace}}}
}

func webhookRemoval(name string) *logv1.ChangeWebhook {
	return &logv1.ChangeWebhook{Change: &logv1.ChangeWebhook_Remove{Remove: name}}
}

func (r *rig) acknowledgement(name string, delivered uint64) *logv1.AcknowledgeWebhook {
	return &logv1.AcknowledgeWebhook{Name: name, Added: r.m.s.Webhook(name).GetAdded(), Delivered: delivered}
}

// expectEvents compares a webhook's backlog with the wanted events, and acknowledges it.
func (r *rig) expectEvents(name string, want ...string) {
	r.t.Helper()
	v := r.check()
	status := v.Webhook(name).Status
	var got []string
	for sequence := status.Delivered + 1; sequence <= newestSequence(status); sequence++ {
		event := v.WebhookEvent(name, sequence)
		switch data := event.Data; {
		case data.Job != nil:
			got = append(got, fmt.Sprintf("%s %d %s>%s", event.Type, data.Job.Id, data.Job.PreviousState, data.Job.State))
		case data.Node != nil:
			got = append(got, fmt.Sprintf("%s %s %s", event.Type, data.Node.Name, data.Node.State))
		default:
			got = append(got, fmt.Sprintf("%s %d", event.Type, data.Dropped))
		}
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("events of %s:\n got %q\nwant %q", name, got, want)
	}
	r.must(member, r.acknowledgement(name, newestSequence(status)))
}

func (r *rig) storedEvents() int {
	return len(slices.Collect(r.check().Entries(state.EntryWebhookEvent)))
}

// webhookRig has node n1 and one webhook.
func webhookRig(t *testing.T, w *apiv1.Webhook) *rig {
	r := newRig(t)
	r.boot()
	r.join("n1", 4, 0)
	r.must(root, webhookAddition(w, false))
	return r
}

func TestEveryTransitionOfAJobIsAnEvent(t *testing.T) {
	r := webhookRig(t, testWebhook("all"))
	spec := batchSpec()
	spec.Requeue = true
	job := r.submit(alice, spec)
	update := func(request *apiv1.UpdateJobRequest) {
		request.JobIds = []uint32{job}
		r.must(root, &logv1.UpdateJobs{Request: request})
	}
	update(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: true}})
	update(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Comment{Comment: "no transition"}})
	update(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: false}})
	r.expectEvents("all", "job.submitted 1 >PENDING", "job.held 1 PENDING>PENDING", "job.released 1 PENDING>PENDING")

	fence := r.start(job, r.placement(1, 0, 1))
	update(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Suspend{Suspend: true}})
	update(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Suspend{Suspend: false}})
	update(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}})
	r.report(1, job, fence, &logv1.AttemptReaped{})
	r.expectEvents("all", "job.placed 1 PENDING>CONFIGURING", "job.started 1 CONFIGURING>RUNNING",
		"job.suspended 1 RUNNING>SUSPENDED", "job.resumed 1 SUSPENDED>RUNNING", "job.completing 1 RUNNING>COMPLETING",
		"job.restarted 1 COMPLETING>PENDING", "job.requeued 1 COMPLETING>PENDING")

	r.ms += 3_600_000
	r.finish(job, r.start(job, r.placement(1, 0, 1)), 3)
	last := r.m.s.WebhookEvent("all", newestSequence(r.m.s.Webhook("all").Status)).Data.Job
	if last.GetExitCode() != 3 || last.User != "alice" || last.Attempt != 2 || last.Restarts != 1 || last.NodeList != "n1" {
		t.Errorf("the last event is about %v", last)
	}
	r.expectEvents("all", "job.placed 1 PENDING>CONFIGURING", "job.started 1 CONFIGURING>RUNNING",
		"job.completing 1 RUNNING>COMPLETING", "job.ended 1 COMPLETING>FAILED", "job.ended_early 1 COMPLETING>FAILED")
	if n := r.storedEvents(); n != 0 {
		t.Errorf("%d events are left after their delivery", n)
	}
}

func TestARestartInPlaceIsAnEventAlthoughTheJobNeverWaits(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	r.must(root, webhookAddition(testWebhook("jobs", "job.*"), false))
	r.fail(job)
	r.report(1, job, fence, &logv1.AttemptReaped{})
	if refusal := r.placeOn(job, r.placement(0xff, 0xf, 1, 3)); refusal != "" {
		t.Fatal(refusal)
	}
	r.expectEvents("jobs", "job.completing 1 RUNNING>COMPLETING", "job.restarted 1 COMPLETING>CONFIGURING", "job.placed 1 COMPLETING>CONFIGURING")
}

func TestAnArrayIsSubmittedOnceAndItsElementsEndSeparately(t *testing.T) {
	r := webhookRig(t, testWebhook("ends", "job.submitted", "job.ended"))
	spec := batchSpec()
	spec.Array = "0-1"
	array := r.submit(alice, spec)
	r.runElement(array, 0, 0)
	r.runElement(array, 1, 0)
	if job := r.m.s.WebhookEvent("ends", 2).GetData().GetJob(); job.GetArrayJobId() != array || job.GetArrayIndexes() != "0" {
		t.Errorf("the first element's event is about %v", job)
	}
	r.expectEvents("ends", "job.submitted 1 >PENDING", "job.ended 2 COMPLETING>COMPLETED", "job.ended 1 COMPLETING>COMPLETED")
}

func TestEveryTransitionOfANodeIsAnEvent(t *testing.T) {
	r := webhookRig(t, testWebhook("nodes", "node.*"))
	r.submit(alice, batchSpec())
	n2 := r.join("n2", 4, 0)
	r.join("n2", 4, 0)
	r.must(root, &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{
		Names: []string{"n2"}, Reason: "fan", Change: &apiv1.UpdateNodesRequest_Drain{Drain: true},
	}})
	r.must(root, &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: []string{"n2"}, Change: &apiv1.UpdateNodesRequest_Resume{Resume: true}}})
	r.must(member, &logv1.LoseNode{Node: n2.NodeNumber, Epoch: n2.NodeEpoch})
	r.join("n2", 4, 0)
	r.must(root, &logv1.AdministerNodes{Request: &logv1.AdministerNodes_Remove{Remove: &apiv1.RemoveNodesRequest{Names: []string{"n2"}}}})
	r.expectEvents("nodes", "node.joined n2 UP", "node.drained n2 UP", "node.resumed n2 UP", "node.down n2 DOWN", "node.joined n2 UP",
		"node.removed n2 REMOVED")
}

func TestEventsAreStoredOnlyWhileAWebhookWantsThem(t *testing.T) {
	r := webhookRig(t, testWebhook("ends", "job.ended"))
	r.submit(alice, batchSpec())
	if n := r.storedEvents(); n != 0 {
		t.Errorf("%d events are stored that no webhook wants", n)
	}
	r.must(root, webhookAddition(testWebhook("all"), false))
	r.submit(alice, batchSpec())
	late := r.acknowledgement("all", 1)
	r.must(root, webhookRemoval("all"))
	if n := r.storedEvents(); n != 0 {
		t.Errorf("%d events outlive their webhook", n)
	}
	r.must(root, webhookAddition(testWebhook("all"), false))
	r.submit(alice, batchSpec())
	r.wantRefusal("a report about the removed webhook", member, late, "WEBHOOK_UNKNOWN")
	r.expectEvents("all", "job.submitted 3 >PENDING")
}

func TestOverflowIsCountedExactlyAndReportedInPlace(t *testing.T) {
	small := testWebhook("small", "job.submitted")
	small.MaxBacklog = 10
	r := webhookRig(t, small)
	r.must(root, webhookAddition(testWebhook("large"), false))
	for range 13 {
		r.submit(alice, batchSpec())
	}
	r.must(member, r.acknowledgement("small", 1))
	r.submit(alice, batchSpec()) // One free place does not end the overflow.
	if s := r.m.s.Webhook("small").Status; s.Backlog != 9 || s.Dropped != 4 || s.UnreportedDrops != 4 {
		t.Errorf("during the overflow: %v", s)
	}

	restored := New()
	if err := restored.Restore(bytes.NewReader(snapshotOf(t, r.check()))); err != nil {
		t.Fatal(err)
	}
	r.m = restored
	r.must(member, r.acknowledgement("small", 9))
	r.submit(alice, batchSpec())
	r.expectEvents("small", "job.submitted 10 >PENDING", "webhook.overflow 4", "job.submitted 15 >PENDING")
	if s := r.m.s.Webhook("large").Status; s.Backlog != 15 || s.Dropped != 0 {
		t.Errorf("the other webhook: %v", s)
	}
}

func TestAFailureIsRecordedUntilADeliverySucceeds(t *testing.T) {
	r := webhookRig(t, testWebhook("all"))
	r.submit(alice, batchSpec())
	failure := r.acknowledgement("all", 0)
	failure.Failing, failure.FailureMessage = true, "connection refused"
	r.must(member, failure)
	r.ms += 5000
	r.must(member, failure)
	if s := r.m.s.Webhook("all").Status; s.FailingSince.AsTime().UnixMilli() != beginMs || s.FailureMessage != "connection refused" {
		t.Errorf("after two failures: %v", s)
	}
	r.wantRefusal("an event that has not happened", member, r.acknowledgement("all", 2), "REPORT_MALFORMED")
	r.wantRefusal("a user's report", root, r.acknowledgement("all", 1), "PERMISSION_DENIED")

	moved := testWebhook("all")
	moved.Url = "https://localhost/moved"
	r.must(root, webhookAddition(moved, true))
	r.expectEvents("all", "job.submitted 1 >PENDING")
	r.must(member, failure) // It arrives late.
	if w := r.m.s.Webhook("all"); w.Status.FailingSince != nil || w.Status.Delivered != 1 || w.Webhook.Url != moved.Url {
		t.Errorf("after a delivery to the new URL: %v", w)
	}
}

func TestWebhooksNeedLevel8AnAdminAndValidSettings(t *testing.T) {
	old := newRig(t)
	old.bootAt(7)
	old.wantRefusal("level 7", root, webhookAddition(testWebhook("a"), false), "LEVEL_TOO_LOW")

	r := webhookRig(t, testWebhook("a"))
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{
		Users: []*apiv1.User{{Name: bob.Name, AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}},
	}})
	r.wantRefusal("a user", alice, webhookAddition(testWebhook("b"), false), "PERMISSION_DENIED")
	r.wantRefusal("an operator", bob, webhookRemoval("a"), "PERMISSION_DENIED")
	r.wantRefusal("a name in use", root, webhookAddition(testWebhook("a"), false), "WEBHOOK_EXISTS")
	r.wantRefusal("an unknown name", root, webhookRemoval("b"), "WEBHOOK_UNKNOWN")
	r.wantRefusal("no settings", root, webhookAddition(nil, false), "WEBHOOK_INVALID")
	for what, spoil := range map[string]func(*apiv1.Webhook){
		"a slash in the name": func(w *apiv1.Webhook) { w.Name = "a/b" },
		"another scheme":      func(w *apiv1.Webhook) { w.Url = "ftp://localhost/" },
		"a short secret":      func(w *apiv1.Webhook) { w.Secret = "whsec_c2hvcnQ=" },
		"a mistyped type":     func(w *apiv1.Webhook) { w.EventTypes = []string{"job.ended", "jobs.*"} },
		"a huge backlog":      func(w *apiv1.Webhook) { w.MaxBacklog = notify.MaxWebhookBacklog + 1 },
		"a huge CA":           func(w *apiv1.Webhook) { w.CaPem = strings.Repeat("x", notify.MaxWebhookBytes) },
	} {
		w := testWebhook("b")
		spoil(w)
		r.wantRefusal(what, root, webhookAddition(w, false), "WEBHOOK_INVALID")
	}
	for i := 1; i < notify.MaxWebhooks; i++ {
		r.must(root, webhookAddition(testWebhook(fmt.Sprint("w", i)), false))
	}
	r.wantRefusal("one too many", root, webhookAddition(testWebhook("b"), false), "WEBHOOKS_TOO_MANY")
}
