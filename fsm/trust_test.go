package fsm

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const notTrusted = "HOST_NOT_TRUSTED"

// newTrustRig requires trust. Of its nodes n1, n2 and n3, the last is trusted. uid 500 is an admin, and olga an operator.
func newTrustRig(t *testing.T) *rig { return newTrustRigAt(t, level.Hosts) }

func newTrustRigAt(t *testing.T, featureLevel uint32) *rig {
	r := newRig(t)
	r.bootAt(featureLevel)
	configuration := testConfiguration()
	configuration.Settings = &apiv1.Settings{OperatorUids: []uint32{500}}
	r.must(member, &logv1.Configure{Configuration: configuration})
	olga := &apiv1.User{Name: "olga", AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Users: []*apiv1.User{olga}}})
	for _, name := range []string{"n1", "n2", "n3"} {
		r.join(name, 8, 0)
	}
	r.must(member, &logv1.ChangeHosts{Request: &apiv1.ChangeHostsRequest{Names: []string{"n3"}, Change: &apiv1.ChangeHostsRequest_Trusted{Trusted: true}}})
	r.must(member, &logv1.ChangeHosts{Request: &apiv1.ChangeHostsRequest{Change: &apiv1.ChangeHostsRequest_RequireTrust{RequireTrust: true}}})
	return r
}

func userOn(host string, uid uint32, name string) *apiv1.Principal {
	return &apiv1.Principal{Kind: userKind, Uid: uid, Name: name, VouchedBy: host}
}

// wantRefusal applies an operation and compares the reason of its first refusal; "" means none.
func (r *rig) wantRefusal(what string, who *apiv1.Principal, op proto.Message, reason string) {
	r.t.Helper()
	result := r.do(who, op)
	refusal := result.Refusal
	if len(result.Refusals) > 0 {
		refusal = result.Refusals[0]
	}
	if refusal.GetReason() != reason {
		r.t.Errorf("%s by %s on %s: got %v, want [%s]", what, who.Name, who.VouchedBy, refusal, reason)
	}
}

func stepOf(job uint32, environment string) *logv1.CreateStep {
	spec := &apiv1.StepSpec{Args: []string{"true"}, WorkDir: "/", EnvironmentBlob: environment, Resources: &apiv1.ResourceRequest{Overlap: true}}
	return &logv1.CreateStep{JobId: job, Spec: spec}
}

var operatorAccounts = map[string]uint32{"root": 0, "ada": 500, "olga": 700}

func TestAnUntrustedHostAuthenticatesNoOperator(t *testing.T) {
	for name, uid := range operatorAccounts {
		r := newTrustRig(t)
		ofAlice := r.submit(userOn("n1", 1000, "alice"), batchSpec())
		r.start(ofAlice, r.placement(1, 0, 1))
		drain := &apiv1.UpdateNodesRequest{Names: []string{"n2"}, Reason: "test", Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}}
		for what, op := range map[string]proto.Message{
			"a drain":      &logv1.UpdateNodes{Request: drain},
			"a submission": &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{runSpec()}},
			"a cancel":     &logv1.CancelJobs{JobIds: []uint32{ofAlice}},
		} {
			r.wantRefusal(what, userOn("n1", uid, name), op, notTrusted)
			r.wantRefusal(what, userOn("unknown", uid, name), op, notTrusted)
			r.wantRefusal(what, userOn("n3", uid, name), op, "")
		}
		r.wantRefusal("a configuration", userOn("n1", uid, name), &logv1.Configure{Configuration: testConfiguration()}, notTrusted)
		if who := userOn("n1", uid, name); access.IsOperator(r.check(), who) || access.IsAdmin(r.check(), who) {
			t.Errorf("%s on n1 counts as an operator", name)
		}
	}
}

func TestAnOperatorsJobWorksFromItsOwnNodesOnly(t *testing.T) {
	for name, uid := range operatorAccounts {
		r := newTrustRig(t)
		trusted, inside, outside := userOn("n3", uid, name), userOn("n1", uid, name), userOn("n2", uid, name)
		job, mixed := r.submit(trusted, batchSpec()), r.submit(trusted, batchSpec())
		fence := r.start(job, r.placement(1, 0, 1))
		r.start(mixed, r.placement(2, 0, 1, 3))
		checkpoint := &apiv1.Checkpoint{
			JobId: job, Fence: fence, Path: "/ckpt/1", ManifestHash: hashOf(nil), Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE,
		}
		comment := &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Comment{Comment: "x"}}
		for what, op := range map[string]proto.Message{
			"a step":       stepOf(job, ""),
			"a checkpoint": &logv1.CommitCheckpoint{Checkpoint: checkpoint},
			"outputs":      &logv1.PublishOutputs{JobId: job, Json: []byte(`{"a":1}`)},
			"a comment":    &logv1.UpdateJobs{Request: comment},
			"a signal":     &logv1.CancelJobs{JobIds: []uint32{job}, Signal: 10},
		} {
			r.wantRefusal(what, inside, op, "")
			r.wantRefusal(what, outside, op, notTrusted)
			r.wantRefusal(what, userOn("n2", uid, "somebody"), op, notTrusted)
		}
		r.wantRefusal("a step beside a trusted node", inside, stepOf(mixed, ""), notTrusted)
		r.wantRefusal("a step beside a trusted node", trusted, stepOf(mixed, ""), "")
		rename := &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Name{Name: "x"}}
		r.wantRefusal("a rename", inside, &logv1.UpdateJobs{Request: rename}, notTrusted)

		secret := blobOf("SECRET=1\x00")
		ofMixed := stepOf(mixed, secret.Sha256)
		ofMixed.Blobs = []*logv1.BlobContent{secret}
		r.must(trusted, ofMixed)
		r.wantRefusal("a step with another job's environment", inside, stepOf(job, secret.Sha256), notTrusted)
		r.check()
	}
}

func TestHostsAndTokensSurviveASnapshot(t *testing.T) {
	r := newTrustRig(t)
	r.must(member, createToken(0))
	restored := New()
	if err := restored.Restore(bytes.NewReader(snapshotOf(t, r.check()))); err != nil {
		t.Fatal(err)
	}
	if view := restored.Publish(); view.Digest() != r.m.Digest() || !access.RequiresTrust(view) || !access.HostRecord(view, "n3").GetTrusted() {
		t.Error("the restored state differs")
	}
}

func createToken(n int) *logv1.ChangeJoinToken {
	hash := sha256.Sum256(fmt.Append(nil, n))
	request := &apiv1.CreateJoinTokenRequest{SecretSha256: hash[:], Role: roleNode, LifetimeS: 60}
	return &logv1.ChangeJoinToken{Change: &logv1.ChangeJoinToken_Create{Create: request}}
}

func TestJoinTokensAreBoundedAndExpiredOnesMakeRoom(t *testing.T) {
	r := newTrustRig(t)
	for n := range identity.MaxJoinTokens {
		r.must(member, createToken(n))
	}
	r.wantRefusal("one token too many", member, createToken(-1), "JOIN_TOKENS_TOO_MANY")
	r.ms += 60_000
	r.wantRefusal("a token after the others expired", member, createToken(-1), "")
}
