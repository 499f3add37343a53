package fsm

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func (r *rig) changeSettings(change func(*apiv1.Settings)) {
	r.t.Helper()
	config := testConfiguration()
	change(config.Settings)
	r.must(root, &logv1.Configure{Configuration: config})
}

// reloadSnapshot replaces the machine by one that was restored from its snapshot.
func (r *rig) reloadSnapshot() {
	r.t.Helper()
	var snapshot bytes.Buffer
	if err := r.check().WriteSnapshot(&snapshot); err != nil {
		r.t.Fatal(err)
	}
	r.m = New()
	if err := r.m.Restore(&snapshot); err != nil {
		r.t.Fatal(err)
	}
	r.check()
}

func submissionOf(spec *apiv1.JobSpec, text string) *logv1.SubmitJobs {
	spec.ScriptBlob = hashOf([]byte(text))
	return &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blobOf(text)}}
}

func TestOnlyANewClusterHasDefaultUserLimits(t *testing.T) {
	upgraded := newRig(t)
	upgraded.bootAt(7)
	upgraded.must(member, &logv1.AnnounceMember{Member: &apiv1.Member{Id: "c1", SupportedLevel: 8}})
	upgraded.must(root, &logv1.RaiseLevel{Level: 8})
	if got := upgraded.check().UserLimits(); got != (state.UserLimits{}) {
		t.Errorf("an upgraded cluster has the limits %+v", got)
	}

	r := newRig(t)
	r.must(member, &logv1.Bootstrap{Configuration: testConfiguration(), Incarnation: 1, ClusterId: "new", DefaultUserLimits: true})
	r.reloadSnapshot()
	r.must(member, &logv1.Bootstrap{Incarnation: 2})
	r.changeSettings(func(s *apiv1.Settings) { s.MaxActiveJobs, s.UserCallsPerS = 10, proto.Uint32(0) })
	if got, want := r.check().UserLimits(), (state.UserLimits{MaxActiveJobs: 5, MaxStoredMB: 1024}); got != want {
		t.Errorf("after a snapshot, a restore and a new configuration the limits are %+v, want %+v", got, want)
	}
}

func TestAUsersActiveJobsAreBounded(t *testing.T) {
	r := twoNodes(t)
	r.changeSettings(func(s *apiv1.Settings) { s.UserMaxActiveJobs = proto.Uint32(2) })
	spec := batchSpec()
	spec.Requeue = true
	first := r.submit(alice, spec)
	array := r.submit(alice, arraySpec("0-999999", 0))
	r.reloadSnapshot()
	refusal := r.do(alice, submissionOf(batchSpec(), script)).Submitted[0].Refusal
	if refusal.GetReason() != "USER_JOBS_TOO_MANY" || refusal.RetryAfterMs == 0 {
		t.Fatalf("the third job: %v", refusal)
	}
	r.submit(bob, batchSpec())
	for range 3 {
		r.submit(root, batchSpec())
	}

	r.finish(first, r.start(first, r.placement(1, 0, 1)), 0)
	r.submit(alice, batchSpec())
	for name, request := range map[string]*apiv1.UpdateJobRequest{
		"requeue":        {JobIds: []uint32{first}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}},
		"split an array": {Elements: []*apiv1.ArrayElements{{JobId: array, Indexes: "7"}}, Change: &apiv1.UpdateJobRequest_Hold{Hold: true}},
	} {
		if got := firstReason(r.do(alice, &logv1.UpdateJobs{Request: request})); got != "USER_JOBS_TOO_MANY" {
			t.Errorf("%s at the limit: %q", name, got)
		}
	}
	if refusal := r.placeElement(array, 0, 1, 0).Refusal; refusal != nil {
		t.Errorf("an element cannot start at the limit: %v", refusal)
	}
	r.must(alice, &logv1.CancelJobs{Elements: []*apiv1.ArrayElements{{JobId: array, Indexes: "7"}}})
	r.check()
}

func TestAUsersStoredBytesAreBounded(t *testing.T) {
	r := twoNodes(t)
	r.changeSettings(func(s *apiv1.Settings) { s.UserMaxStoredMb = proto.Uint32(1) })
	large := func(mark string) string { return script + strings.Repeat(mark, 600<<10) }
	job := r.must(alice, submissionOf(batchSpec(), large("a"))).Submitted[0].JobId
	r.reloadSnapshot()
	for name, op := range map[string]proto.Message{
		"a script":  submissionOf(batchSpec(), large("b")),
		"an upload": &logv1.PutBlob{Piece: &apiv1.PutBlobRequest{Sha256: hashOf([]byte("x")), Size: 600 << 10, Data: []byte("x")}},
	} {
		if refusal := r.do(alice, op).Refusal; refusal.GetReason() != "USER_STORAGE_FULL" || refusal.RetryAfterMs == 0 {
			t.Errorf("%s beyond the limit: %v", name, refusal)
		}
	}
	r.must(alice, submissionOf(batchSpec(), large("a")))
	r.must(bob, submissionOf(batchSpec(), large("c")))
	r.must(root, submissionOf(batchSpec(), large("d")+large("d")))

	fence := r.start(job, r.placement(1, 0, 1))
	environment := blobOf("A=" + large("e"))
	r.must(alice, &logv1.CreateStep{JobId: job, Blobs: []*logv1.BlobContent{environment},
		Spec: &apiv1.StepSpec{Args: []string{"id"}, WorkDir: "/", EnvironmentBlob: environment.Sha256}})

	r.finish(job, fence, 0)
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job + 1}})
	r.ms += 2 * blobs.BlobGraceS * 1000
	r.must(member, &logv1.Prune{JobIds: []uint32{job, job + 1}, Blobs: []string{hashOf([]byte(large("a"))), environment.Sha256}})
	r.must(alice, submissionOf(batchSpec(), large("b")))
	r.check()
}

func TestNoJobDependsOnAPrivateJob(t *testing.T) {
	r := twoNodes(t)
	r.changeSettings(func(s *apiv1.Settings) { s.PrivateJobs = true })
	secret, own := r.submit(alice, batchSpec()), r.submit(bob, batchSpec())
	after := func(job uint32) []*apiv1.Dependency {
		return []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: job}}
	}
	for job, want := range map[uint32]string{secret: "PERMISSION_DENIED", own: "", 9999: "PERMISSION_DENIED"} {
		spec := batchSpec()
		spec.Dependencies = after(job)
		if got := firstReason(r.do(bob, submissionOf(spec, script))); got != want {
			t.Errorf("a submission that depends on job %d: %q", job, got)
		}
	}
	change := &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Dependency{Dependency: &apiv1.DependencyChange{Dependencies: after(secret)}}}
	if got := firstReason(r.do(bob, updateOf(own, change))); got != "PERMISSION_DENIED" {
		t.Errorf("an update: %q", got)
	}

	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{secret}})
	r.must(member, &logv1.Prune{JobIds: []uint32{secret}})
	spec := batchSpec()
	spec.Dependencies = after(secret)
	afterArchived := command(submissionOf(spec, script))
	afterArchived.Principal = bob
	afterArchived.ArchiveLookup = &logv1.ArchiveLookup{Outcomes: []*logv1.JobOutcome{{JobId: secret, Uid: alice.Uid, State: jobCompleted}}}
	if got := firstReason(r.entry(afterArchived)[0]); got != "PERMISSION_DENIED" {
		t.Errorf("a submission that depends on an archived job: %q", got)
	}
}
