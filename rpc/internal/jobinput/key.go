package jobinput

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// CountKeys returns how many jobs have an idempotency key. It fails if a key is malformed, or if two jobs have the same.
func CountKeys(jobs []*apiv1.JobSubmission, maxBytes int) (int, error) {
	seen := map[string]bool{}
	for i, job := range jobs {
		key := job.GetIdempotencyKey()
		switch {
		case key == "":
			continue
		case len(key) > maxBytes:
			return 0, fmt.Errorf("the idempotency key of job %d of the request has %d bytes; the limit is %d", i, len(key), maxBytes)
		case strings.ContainsFunc(key, unicode.IsControl):
			return 0, fmt.Errorf("the idempotency key %q contains a control character; remove it", key)
		case seen[key]:
			return 0, fmt.Errorf("two jobs of the request have the idempotency key %q; give each job its own", key)
		}
		seen[key] = true
	}
	return len(seen), nil
}

// Key returns the idempotency key of a normalized submission, with the hashes of its work and of its request's id.
func Key(job *apiv1.JobSubmission, requestID string) (*logv1.SubmissionKey, error) {
	work := workOf(job)
	if job.Evaluation != nil {
		work.Evaluation = workOf(job.Evaluation)
	}
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(work)
	if err != nil {
		return nil, fmt.Errorf("encode the job: %w", err)
	}
	workSum := sha256.Sum256(encoded)
	requestSum := sha256.Sum256([]byte(requestID))
	return &logv1.SubmissionKey{Key: job.IdempotencyKey, WorkSha256: workSum[:], RequestHash: binary.BigEndian.Uint64(requestSum[:])}, nil
}

// workOf returns what a repeated submission must have in common with the first.
func workOf(job *apiv1.JobSubmission) *apiv1.JobSubmission {
	work := &apiv1.JobSubmission{Spec: withoutIncidentals(cmp.Or(job.Spec, &apiv1.JobSpec{})), ScriptText: job.ScriptText}
	work.PolicyText = job.PolicyText
	if len(job.Script) > 0 {
		sum := sha256.Sum256(job.Script)
		work.Spec.ScriptBlob = hex.EncodeToString(sum[:])
	}
	if job.GetApplyDirectives() {
		work.ApplyDirectives = job.ApplyDirectives
	}
	return work
}

// withoutIncidentals returns a copy without what may differ when the caller is restarted, later or on another host.
func withoutIncidentals(spec *apiv1.JobSpec) *apiv1.JobSpec {
	work := proto.CloneOf(spec)
	work.EnvironmentBlob = ""
	work.SubmitHost = ""
	work.SubmitMounts = nil
	work.CommandLine = ""
	work.Umask = 0
	work.BeginTime = nil // often computed from the present time
	work.Deadline = nil
	if work.TaskOptions != nil {
		work.TaskOptions.Rlimits = nil
	}
	if proto.Size(work.TaskOptions) == 0 {
		work.TaskOptions = nil
	}
	if proto.Size(work.Resources) == 0 {
		work.Resources = nil
	}
	return work
}
