package fsm

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func (r *rig) allowOrigins(origins ...string) *apiv1.ErrorDetail {
	c := proto.CloneOf(r.m.s.Configuration())
	c.Settings.UserWebhookOrigins = origins
	return r.do(root, &logv1.Configure{Configuration: c}).Refusal
}

func TestAUsersWebhookGetsOnlyThatUsersEventsWhileItsOriginIsAllowed(t *testing.T) {
	r := webhookRig(t, testWebhook("site", "node.*"))
	if refusal := r.allowOrigins("https://localhost"); refusal != nil {
		t.Fatal(refusal)
	}
	r.must(alice, webhookAddition(testWebhook("mine"), false))
	r.submit(bob, batchSpec())
	r.submit(alice, batchSpec())
	r.join("n2", 4, 0)
	r.expectEvents("mine", "job.submitted 2 >PENDING")

	r.must(root, webhookAddition(testWebhook("mine"), true)) // It stays hers.
	r.submit(bob, batchSpec())
	r.allowOrigins()
	r.submit(alice, batchSpec())
	r.expectEvents("mine")
	r.must(alice, webhookRemoval("mine"))
}

func TestUsersManageOnlyTheirOwnWebhooksWithinBounds(t *testing.T) {
	r := webhookRig(t, testWebhook("site"))
	expect := func(reason string, caller *apiv1.Principal, change *logv1.ChangeWebhook) {
		t.Helper()
		if refusal := r.do(caller, change).Refusal; refusal.GetReason() != reason {
			t.Errorf("%v by %s: %v", change, caller.Name, refusal)
		}
	}
	expect("PERMISSION_DENIED", alice, webhookAddition(testWebhook("a0"), false))
	for _, origin := range []string{"localhost", "https://localhost/", "https://a@localhost", "https://"} {
		if r.allowOrigins(origin) == nil {
			t.Errorf("%q was accepted as an origin", origin)
		}
	}
	r.allowOrigins("https://localhost")
	for _, url := range []string{"https://localhost.example/", "https://localhost:8/", "https://localhost@example/", "http://localhost/"} {
		elsewhere := testWebhook("a0")
		elsewhere.Url = url
		expect("PERMISSION_DENIED", alice, webhookAddition(elsewhere, false))
	}
	for i := range 4 {
		expect("", alice, webhookAddition(testWebhook(fmt.Sprint("a", i)), false))
	}
	expect("WEBHOOKS_TOO_MANY", alice, webhookAddition(testWebhook("a4"), false))
	expect("", alice, webhookAddition(testWebhook("a0"), true))
	for _, name := range []string{"site", "a0"} {
		expect("PERMISSION_DENIED", bob, webhookAddition(testWebhook(name), true))
		expect("PERMISSION_DENIED", bob, webhookRemoval(name))
	}
	scoped := proto.CloneOf(bob)
	scoped.Accounts = []string{"lab"}
	expect("PERMISSION_DENIED", scoped, webhookAddition(testWebhook("b"), false))
}

func TestAFailedDependencyAndTheEndOfAnArrayAreEvents(t *testing.T) {
	r := webhookRig(t, testWebhook("stages", "job.blocked", "job.array_ended"))
	first := batchSpec()
	first.Array, first.Comment = "1-3", "sweep"
	array := r.submit(alice, first)
	second := batchSpec()
	second.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: array}}
	dependent := r.submit(alice, second)

	r.must(alice, &logv1.CancelJobs{Elements: []*apiv1.ArrayElements{{JobId: array, Indexes: "1-2"}}})
	r.finish(array, r.start(array, r.placement(1, 0, 1)), 0)
	for sequence := uint64(1); sequence <= 2; sequence++ {
		if event := r.m.s.WebhookEvent("stages", sequence); event.GetType() == "job.array_ended" && (event.Data.Job.ArrayIndexes != "1-3" || event.Data.Job.Comment != "sweep") {
			t.Errorf("the array is described as %v", event.Data.Job)
		}
	}
	for _, hold := range []bool{true, false} {
		r.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{dependent}, Change: &apiv1.UpdateJobRequest_Hold{Hold: hold}}})
	}
	r.expectEvents("stages", "job.blocked 2 PENDING>PENDING", "job.array_ended 1 >CANCELLED")
}
