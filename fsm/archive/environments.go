package archive

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Environments hold secrets, and only a requeue needs that of an ended job. So they expire long before the job's record does.

// environmentRetentionDays covers a holiday between a failure and its requeue.
const environmentRetentionDays = 30

// BeginEnvironmentExpiry is called when a cluster reaches level.BoundedSecrets. The jobs that have ended by then keep their environments.
func BeginEnvironmentExpiry(tx txn.Tx) {
	changeArchive(tx, func(archive *logv1.Archive) { archive.EnvironmentsExpireSince = tx.Now() })
}

// EnvironmentExpiry returns when the environments of a job and its steps are deleted. expires is false for a job that has not
// ended, and for one that keeps them as long as its record.
func EnvironmentExpiry(v *state.View, job *apiv1.Job) (expiry time.Time, expires bool) {
	end := job.Status.GetEndTime()
	if v.Level() < level.BoundedSecrets || !state.Ended(job.Status.GetState()) || end == nil {
		return time.Time{}, false
	}
	if since := v.Archive().GetEnvironmentsExpireSince(); since != nil && !records.Later(end, since) {
		return time.Time{}, false
	}
	return end.AsTime().AddDate(0, 0, environmentRetentionDays), true
}

// CheckEnvironmentKept refuses a job whose environment has expired, whether or not a copy is still stored.
func CheckEnvironmentKept(v *state.View, job *apiv1.Job) *apiv1.ErrorDetail {
	expiry, expires := EnvironmentExpiry(v, job)
	if !expires || v.StateTime().Before(expiry) {
		return nil
	}
	return txn.Refuse("ENVIRONMENT_EXPIRED", txn.JobSubject(job.Id),
		"the environment of job %d was deleted %d days after the job ended; submit the job again (`sacct -B -j %[1]d` prints its script)",
		job.Id, environmentRetentionDays)
}

// EnvironmentsOf returns the hashes of the environments among BlobsOf. A hash may occur several times.
func EnvironmentsOf(record *logv1.ArchivedJob) []string {
	spec := record.Job.Spec
	hashes := []string{spec.EnvironmentBlob, spec.Evaluation.GetJob().GetEnvironmentBlob()}
	for _, step := range record.Steps {
		hashes = append(hashes, step.Spec.GetEnvironmentBlob())
	}
	return slices.DeleteFunc(hashes, func(sha string) bool { return sha == "" })
}

// WithoutEnvironments returns a copy of a record that refers to no environment.
func WithoutEnvironments(record *logv1.ArchivedJob) *logv1.ArchivedJob {
	record = proto.CloneOf(record)
	record.Job.Spec.EnvironmentBlob = ""
	if evaluation := record.Job.Spec.Evaluation.GetJob(); evaluation != nil {
		evaluation.EnvironmentBlob = ""
	}
	for _, step := range record.Steps {
		if step.Spec != nil {
			step.Spec.EnvironmentBlob = ""
		}
	}
	return record
}

// WithoutVariables returns a step without the variables that srun writes into the commands of its further parts. It returns the step
// itself if that has none.
func WithoutVariables(step *apiv1.Step) *apiv1.Step {
	hasVariables := func(part *apiv1.StepSpec) bool { return len(commandOfPart(part.Args)) < len(part.Args) }
	if !slices.ContainsFunc(step.GetSpec().GetParts(), hasVariables) {
		return step
	}
	step = proto.CloneOf(step)
	for _, part := range step.Spec.Parts {
		part.Args = commandOfPart(part.Args)
	}
	return step
}

// commandOfPart skips what srun puts before a command for the part's own --export: "/usr/bin/env [-u NAME]... -- [NAME=VALUE]...".
func commandOfPart(args []string) []string {
	if len(args) == 0 || args[0] != "/usr/bin/env" {
		return args
	}
	rest := args[1:]
	for len(rest) >= 2 && rest[0] == "-u" {
		rest = rest[2:]
	}
	if len(rest) == 0 || rest[0] != "--" {
		return args
	}
	rest = rest[1:]
	for len(rest) > 0 && strings.Contains(rest[0], "=") {
		rest = rest[1:]
	}
	return rest
}
