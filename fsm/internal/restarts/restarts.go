package restarts

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// These bound an attempt's record, as the protocol says.
const maxReasonBytes, maxKeyBytes, maxKeys = 500, 256, 16

// IsPending reports whether a restart waits for the end of an attempt, which may be nil.
func IsPending(a *apiv1.Attempt) bool { return a.GetRestart().GetPending() != nil }

// IsRepeated reports whether the job has had a request with the same idempotency key.
func IsRepeated(v *state.View, job uint32, r *apiv1.RestartRequest) bool {
	for a := range v.Attempts(job) {
		if slices.Contains(a.Restart.GetIdempotencyKeys(), r.IdempotencyKey) {
			return true
		}
	}
	return false
}

// changesOf returns the part of a request that changes the specification.
func changesOf(r *apiv1.RestartRequest) *apiv1.RestartRequest {
	return &apiv1.RestartRequest{
		ScriptNamesCheckpoint: cmp.Or(r, &apiv1.RestartRequest{}).ScriptNamesCheckpoint,
		ScriptBlob:            r.GetScriptBlob(),
		Arguments:             r.GetArguments(), EnvironmentBlob: r.GetEnvironmentBlob(), Recovery: r.GetRecovery(),
		Checkpoint: r.GetCheckpoint(), AutomaticRecovery: r.GetAutomaticRecovery(),
	}
}

// ChangesSpec reports whether a request changes the job's specification.
func ChangesSpec(r *apiv1.RestartRequest) bool { return proto.Size(changesOf(r)) > 0 }

// ChangesCode reports whether a request changes the script, its arguments or its variables.
func ChangesCode(r *apiv1.RestartRequest) bool {
	return r.ScriptBlob != "" || r.Arguments != nil || r.EnvironmentBlob != ""
}

// Changed returns a copy of a specification with the changes of some requests, which may be nil.
func Changed(spec *apiv1.JobSpec, requests ...*apiv1.RestartRequest) *apiv1.JobSpec {
	spec = state.CopyJobSpec(spec)
	for _, r := range requests {
		if r.GetScriptBlob() != "" || r.GetArguments() != nil {
			spec.CommandLine = "" // It names the old script and arguments.
		}
		if r.GetScriptBlob() != "" {
			spec.ScriptBlob, spec.ScriptNamesCheckpoint = r.ScriptBlob, r.ScriptNamesCheckpoint
		}
		spec.EnvironmentBlob = cmp.Or(r.GetEnvironmentBlob(), spec.EnvironmentBlob)
		spec.AutomaticRecovery = spec.AutomaticRecovery || r.GetAutomaticRecovery()
		if r.GetArguments() != nil {
			spec.Args = r.Arguments.Args
		}
		if r.GetCheckpoint() != nil {
			fromJob := spec.Checkpoint.GetFromJobId()
			spec.Checkpoint = proto.CloneOf(r.Checkpoint)
			spec.Checkpoint.FromJobId = fromJob
		}
		if r.GetRecovery() != nil {
			spec.Recovery = proto.CloneOf(r.Recovery)
			recovery.FillServices(spec)
			diagnosis.FillAutoResume(spec, nil)
		}
	}
	return spec
}

// Check refuses a request that cannot be carried out. The changed specification is checked with every other update's.
func Check(tx txn.Tx, job *apiv1.Job, last *apiv1.Attempt, r *apiv1.RestartRequest) *apiv1.ErrorDetail {
	if refusal := cmp.Or(checkJob(job, last), checkFields(r), checkChanges(tx, job, r)); refusal != nil || r.FromStep == nil {
		return refusal
	}
	return cmp.Or(ledger.CheckRollback(tx.View(), job, r.GetFromStep()), checkDeclared(tx.View(), job, last, r))
}

// checkDeclared refuses a rollback in a found directory, where the program would load its newest save all the same.
func checkDeclared(v *state.View, job *apiv1.Job, last *apiv1.Attempt, r *apiv1.RestartRequest) *apiv1.ErrorDetail {
	target := ledger.RollbackTarget(v, job, r.GetFromStep())
	changed := &apiv1.Job{Id: job.Id, Owner: job.Owner, Status: job.Status, Spec: Changed(job.Spec, last.GetRestart().GetPending(), r)}
	if target.GetFoundDirectory() == "" || checkpoint.DeclaredAbove(changed, target.Path) != "" {
		return nil
	}
	return txn.Refuse("RECOVERY_INVALID", txn.JobSubject(job.Id),
		"a rollback sets the later saves aside, and Muster moves no files without --checkpoint-dir; "+
			"run: muster restart %d --from-step %d %s", job.Id, target.Step, checkpoint.DeclaringOptions(v.Ledger(job.Id)))
}

func checkJob(job *apiv1.Job, last *apiv1.Attempt) *apiv1.ErrorDetail {
	refuse := func(reason, format string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse(reason, txn.JobSubject(job.Id), "job %d %s", job.Id, fmt.Sprintf(format, args...))
	}
	isEnding := job.Status.Completing && last.GetFinalState() != apiv1.JobState_JOB_STATE_PENDING
	switch {
	case state.Ended(job.Status.State) || isEnding:
		return refuse("JOB_ENDED", "has ended already; to continue its run, submit a job with --from-job=%d", job.Id)
	case job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH:
		return refuse("JOB_NOT_REQUEUEABLE", "is not a batch job; cancel it and start it again")
	case !job.Spec.Requeue:
		return refuse("JOB_NOT_REQUEUEABLE", "may not restart (--no-requeue); allow that with: scontrol update JobId=%d Requeue=1", job.Id)
	case last == nil && job.Status.ArrayJobId != 0:
		return refuse("JOB_PENDING", "stands for array elements that have not started, and only started ones can restart; cancel them, and submit the new script")
	case suspension.Holds(last.GetSuspension()):
		return refuse("JOB_NOT_RUNNING", "is suspended; restart it when it runs again")
	}
	return nil
}

func checkFields(r *apiv1.RestartRequest) *apiv1.ErrorDetail {
	switch {
	case len(r.Script) > 0 || len(r.EnvironmentChanges) > 0: // Servers turn them into blobs.
		return txn.Refuse("SPEC_INVALID", "restart", "a command names its script and environment by their SHA-256")
	case r.GetGraceS() > bounds.MaxLeadS:
		return txn.Refuse("NOTICE_INVALID", "grace_s", "a job gets at most %d s to save", bounds.MaxLeadS)
	case strings.ContainsAny(r.Reason, "\r\n"):
		return txn.Refuse("SPEC_INVALID", "reason", "the reason must be one line")
	}
	return cmp.Or(bounds.CheckText("reason", r.Reason, maxReasonBytes), bounds.CheckText("idempotency key", r.IdempotencyKey, maxKeyBytes))
}

func checkChanges(tx txn.Tx, job *apiv1.Job, r *apiv1.RestartRequest) *apiv1.ErrorDetail {
	before, after := job.Spec.Recovery, cmp.Or(r.Recovery, job.Spec.Recovery)
	switch {
	case ChangesSpec(r) && !access.IsOwner(tx.Caller(), job):
		return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id),
			"only the owner %s can change what job %d runs; restart it without changes", job.Owner.User, job.Id)
	case before.GetGroupSize() != after.GetGroupSize() || (before.GetElastic() == nil) != (after.GetElastic() == nil):
		return txn.Refuse("RECOVERY_INVALID", txn.JobSubject(job.Id), "--group-size and --elastic are fixed; submit a job with --from-job=%d", job.Id)
	}
	return blobs.CheckSpec(tx, &apiv1.JobSpec{ScriptBlob: r.ScriptBlob, EnvironmentBlob: r.EnvironmentBlob})
}

// Merge returns an attempt's record of restarts, which may be nil, with one more request.
func Merge(tx txn.Tx, known *apiv1.RequestedRestart, r *apiv1.RestartRequest) *apiv1.RequestedRestart {
	next, before := cmp.Or(proto.CloneOf(known), &apiv1.RequestedRestart{}), changesOf(known.GetPending())
	next.Pending = &apiv1.RestartRequest{
		ScriptNamesCheckpoint: cmp.Or(r.ScriptNamesCheckpoint, before.ScriptNamesCheckpoint),
		ScriptBlob:            cmp.Or(r.ScriptBlob, before.ScriptBlob),
		EnvironmentBlob:       cmp.Or(r.EnvironmentBlob, before.EnvironmentBlob),
		Arguments:             cmp.Or(r.Arguments, before.Arguments), Recovery: cmp.Or(r.Recovery, before.Recovery),
		Checkpoint: cmp.Or(r.Checkpoint, before.Checkpoint), AutomaticRecovery: r.AutomaticRecovery || before.AutomaticRecovery,
	}
	blobs.Hold(tx, next.Pending.ScriptBlob, next.Pending.EnvironmentBlob)
	blobs.Release(tx, before.ScriptBlob, before.EnvironmentBlob)
	next.FromStep, next.GraceS = cmp.Or(r.FromStep, next.FromStep), r.GetGraceS()
	if r.GraceS == nil && r.FromStep == nil {
		next.GraceS = tx.State.Settings().GetPreemptGraceS()
	}
	if r.IdempotencyKey != "" {
		next.IdempotencyKeys = append(next.IdempotencyKeys[max(0, len(next.IdempotencyKeys)+1-maxKeys):], r.IdempotencyKey)
	}
	next.Message = Describe(tx.Caller(), next.Pending, next.FromStep, r.Reason)
	return next
}

// Describe says who asked for what.
func Describe(caller *apiv1.Principal, changes *apiv1.RestartRequest, fromStep *uint64, reason string) string {
	var changed []string
	for _, part := range []struct {
		isChanged bool
		name      string
	}{
		{changes.ScriptBlob != "", "script"}, {changes.Arguments != nil, "arguments"}, {changes.EnvironmentBlob != "", "variables"},
		{changes.Recovery != nil || changes.Checkpoint != nil, "options"},
	} {
		if part.isChanged {
			changed = append(changed, part.name)
		}
	}
	text := "restarted by " + caller.Name
	if fromStep != nil {
		text = fmt.Sprintf("rolled back to step %d by %s", *fromStep, caller.Name)
	}
	if len(changed) > 0 {
		text += " (new " + strings.Join(changed, ", ") + ")"
	}
	return strings.TrimSuffix(text+": "+reason, ": ")
}
