package requests

import (
	"bytes"
	"crypto/sha256"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Bounds of idempotency keys; see docs/limits.md.
const (
	// MaxIdempotencyKeyBytes bounds a key.
	MaxIdempotencyKeyBytes = 256
	// MaxKeysPerUser allows about 28,000 keyed jobs a day, and holds one user's keys to about 100 MB.
	MaxKeysPerUser = 200_000
	// keysExpiredPerCommand bounds the work that expiry adds to a command. A submission also expires one key for each that it adds.
	keysExpiredPerCommand = 16
)

// RecallSubmission returns the answer to a submission whose idempotency key the user has used before: the first job, or a refusal if
// the work differs. It returns nil for a new key.
func RecallSubmission(v *state.View, uid uint32, key *logv1.SubmissionKey) *apiv1.SubmitResult {
	record := v.Entry(state.IdempotencyEntryKey(uid, key.Key)).GetIdempotency()
	if record == nil {
		return nil
	}
	if !bytes.Equal(record.WorkSha256, key.WorkSha256) {
		return &apiv1.SubmitResult{Refusal: txn.Refuse("IDEMPOTENCY_KEY_REUSED", "idempotency_key",
			"the idempotency key %q belongs to job %d, which has another script or other options; use a new key for new work",
			key.Key, record.JobId)}
	}
	// A retry of the first request gets the first answer.
	return &apiv1.SubmitResult{JobId: record.JobId, Repeated: record.RequestHash != key.RequestHash}
}

// CheckKeys refuses a command whose keys no server would have proposed.
func CheckKeys(c *logv1.SubmitJobs) *apiv1.ErrorDetail {
	if len(c.Keys) != 0 && len(c.Keys) != len(c.Specs) {
		return txn.Refuse("COMMAND_MALFORMED", "keys", "the submission has %d jobs and %d idempotency keys", len(c.Specs), len(c.Keys))
	}
	for _, key := range c.Keys {
		isWellFormed := len(key.GetKey()) <= MaxIdempotencyKeyBytes && len(key.GetWorkSha256()) == sha256.Size
		if key.GetKey() != "" && !isWellFormed {
			return txn.Refuse("COMMAND_MALFORMED", "keys", "an idempotency key is too long, or lacks the SHA-256 of its job")
		}
	}
	return nil
}

// AnswerByKey returns the answer to a submission whose key is known, or is one too many. It returns nil if the job is to be submitted.
func AnswerByKey(tx txn.Tx, owner *apiv1.JobOwner, key *logv1.SubmissionKey) *apiv1.SubmitResult {
	expireKeys(tx, 1)
	if earlier := RecallSubmission(tx.View(), owner.Uid, key); earlier != nil {
		return earlier
	}
	if tx.State.IdempotencyKeyCount(owner.Uid) >= MaxKeysPerUser {
		return &apiv1.SubmitResult{Refusal: txn.Refuse("IDEMPOTENCY_KEYS_TOO_MANY", "idempotency_key",
			"user %s has %d idempotency keys, which is the limit; each expires 7 days after its job ends. "+
				"Submit arrays, which take one key each, or submit without a key", owner.User, MaxKeysPerUser)}
	}
	return nil
}

// StoreKey records the key of a job that was submitted.
func StoreKey(tx txn.Tx, uid uint32, key *logv1.SubmissionKey, job uint32) {
	record := &logv1.IdempotencyRecord{JobId: job, WorkSha256: key.WorkSha256, RequestHash: key.RequestHash}
	tx.State.PutIdempotencyKey(state.IdempotencyEntryKey(uid, key.Key), record, tx.Now().Seconds+state.KeyRetentionS)
}

// expireKeys looks at up to limit keys whose expire time has passed. Each is removed, or kept for longer because of its job.
func expireKeys(tx txn.Tx, limit int) {
	for range limit {
		entry := tx.State.DueIdempotencyKey()
		if entry == nil {
			return
		}
		record := entry.GetIdempotency()
		if until := lastActiveS(tx.View(), record.JobId) + state.KeyRetentionS; until >= tx.Now().Seconds {
			tx.State.PutIdempotencyKey(entry.Key, record, until)
		} else {
			tx.State.RemoveEntry(entry.Key)
		}
	}
}

// lastActiveS returns the last second at which a job, or an element of an array, was active; 0 if the state has no record of it.
func lastActiveS(v *state.View, id uint32) int64 {
	records := v.ArrayRecords(id, false)
	if job := v.Job(id); job != nil && job.Status.ArrayJobId == 0 {
		records = func(yield func(*apiv1.Job) bool) { yield(job) }
	}
	last := int64(0)
	for job := range records {
		if !state.Ended(job.Status.State) {
			return v.Now().Seconds
		}
		last = max(last, job.Status.EndTime.GetSeconds())
	}
	return last
}
