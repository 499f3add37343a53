package fsm

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/requests"
	"github.com/muster-hpc/muster/fsm/state"
)

const keyRetention = state.KeyRetentionS * time.Second

func keyedSubmission(key, work string, request uint64, spec *apiv1.JobSpec) *logv1.SubmitJobs {
	sum := sha256.Sum256([]byte(work))
	return &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Keys: []*logv1.SubmissionKey{{Key: key, WorkSha256: sum[:], RequestHash: request}}}
}

// submitKeyed submits in a request of its own.
func (r *rig) submitKeyed(who *apiv1.Principal, key, work string, spec *apiv1.JobSpec) *apiv1.SubmitResult {
	r.t.Helper()
	return r.must(who, keyedSubmission(key, work, r.index, spec)).Submitted[0]
}

// idleFor lets state time pass, and then replaces the machine by its snapshot.
func (r *rig) idleFor(d time.Duration) {
	r.t.Helper()
	r.ms += d.Milliseconds()
	r.must(member, &logv1.Tick{})
	restored := New()
	if err := restored.Restore(bytes.NewReader(snapshotOf(r.t, r.check()))); err != nil {
		r.t.Fatal(err)
	}
	r.m = restored
}

func newKeyRig(t *testing.T) *rig {
	r := newRig(t)
	r.boot()
	r.join("n1", 4, 0)
	return r
}

func TestIdempotencyKeyNamesOneJobOfOneUser(t *testing.T) {
	r := newKeyRig(t)
	first := r.must(alice, keyedSubmission("run/1", "train", 77, runSpec())).Submitted[0]
	if retry := r.must(alice, keyedSubmission("run/1", "train", 77, runSpec())).Submitted[0]; retry.JobId != first.JobId || retry.Repeated {
		t.Errorf("a retry of the request got %v, the request %v", retry, first)
	}
	if again := r.submitKeyed(alice, "run/1", "train", runSpec()); again.JobId != first.JobId || !again.Repeated {
		t.Errorf("a repeat got %v, the first submission %v", again, first)
	}
	if other := r.submitKeyed(alice, "run/1", "evaluate", runSpec()); other.Refusal.GetReason() != "IDEMPOTENCY_KEY_REUSED" {
		t.Errorf("other work with the same key got %v", other)
	}
	if bobs := r.submitKeyed(bob, "run/1", "train", runSpec()); bobs.JobId <= first.JobId || bobs.Repeated {
		t.Errorf("another user with the same key got %v", bobs)
	}
	if jobs := r.check().JobCount(); jobs != 2 {
		t.Errorf("there are %d jobs, want 2", jobs)
	}
}

func TestRefusedSubmissionDoesNotUseItsKey(t *testing.T) {
	r := newKeyRig(t)
	bad := runSpec()
	bad.Partitions = []string{"nosuch"}
	if result := r.submitKeyed(alice, "k", "bad", bad); result.Refusal == nil {
		t.Fatalf("got %v, want a refusal", result)
	}
	if result := r.submitKeyed(alice, "k", "corrected", runSpec()); result.JobId == 0 {
		t.Errorf("the corrected job got %v", result)
	}
}

func TestIdempotencyKeyHoldsUntilSevenDaysAfterTheEnd(t *testing.T) {
	for _, array := range []string{"", "0-3"} {
		for _, removed := range []bool{false, true} {
			t.Run(fmt.Sprintf("array=%s,removed=%t", array, removed), func(t *testing.T) {
				r := newKeyRig(t)
				submit := func() *apiv1.SubmitResult {
					spec := batchSpec()
					spec.Array = array
					op := keyedSubmission("k", "train", r.index, spec)
					op.Blobs = []*logv1.BlobContent{blobOf(script)}
					return r.must(alice, op).Submitted[0]
				}
				id := submit().JobId
				r.idleFor(4 * keyRetention)
				r.idleFor(keyRetention / 2)
				if again := submit(); again.JobId != id {
					t.Fatalf("while job %d is active: %v", id, again)
				}
				r.must(alice, &logv1.CancelJobs{JobIds: []uint32{id}})
				if removed {
					r.must(member, &logv1.Prune{JobIds: []uint32{id}})
					if r.check().Job(id) != nil {
						t.Fatal("the job was not removed")
					}
				}
				r.idleFor(keyRetention)
				if again := submit(); again.JobId != id {
					t.Fatalf("7 days after job %d ended: %v", id, again)
				}
				r.idleFor(2 * time.Second)
				if count := r.m.s.IdempotencyKeyCount(alice.Uid); count != 0 {
					t.Errorf("%d keys are left", count)
				}
				if again := submit(); again.JobId <= id || again.Repeated {
					t.Errorf("after the key expired: %v", again)
				}
			})
		}
	}
}

func TestIdempotencyKeysAreBoundedPerUser(t *testing.T) {
	r := newKeyRig(t)
	first := r.submitKeyed(alice, "first", "train", runSpec())
	for i := range uint32(requests.MaxKeysPerUser - 1) {
		r.m.s.PutIdempotencyKey(state.IdempotencyEntryKey(alice.Uid, fmt.Sprint(i)), &logv1.IdempotencyRecord{JobId: 1000 + i}, r.ms/1000+60)
	}
	if result := r.submitKeyed(alice, "one more", "train", runSpec()); result.Refusal.GetReason() != "IDEMPOTENCY_KEYS_TOO_MANY" {
		t.Errorf("beyond the limit: %v", result)
	}
	if result := r.submitKeyed(alice, "first", "train", runSpec()); result.JobId != first.JobId {
		t.Errorf("a repeat at the limit: %v", result)
	}
	if result := r.submitKeyed(bob, "one more", "train", runSpec()); result.Refusal != nil {
		t.Errorf("another user: %v", result)
	}
	r.ms += 62_000
	if result := r.submitKeyed(alice, "one more", "train", runSpec()); result.Refusal != nil {
		t.Errorf("after keys have expired: %v", result)
	}
}

func TestIdempotencyKeysNeedTheirLevel(t *testing.T) {
	r := newRig(t)
	r.bootAt(level.IdempotencyKeys - 1)
	if result := r.do(alice, keyedSubmission("k", "train", 1, runSpec())); result.Refusal.GetReason() != "LEVEL_TOO_LOW" {
		t.Errorf("got %v", result)
	}
}
