package access

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Root on a host can make its agent authenticate any user. So where the cluster requires trust, an operator or admin whom an untrusted
// host authenticated has no operator rights, submits nothing, and owns only the jobs that are allocated on that host.
//
// The policy can be set only from level.Hosts, so nothing here refuses anything below that level.

// HostPolicyKey is the key of the catalogue entry that says whether trust is required.
var HostPolicyKey = state.EntryHostPolicy.Key("cluster")

// RequiresTrust reports whether only trusted hosts authenticate operators and admins.
func RequiresTrust(v *state.View) bool {
	return v.Entry(HostPolicyKey).GetHostPolicy().GetRequireTrust()
}

// IsFromUntrustedHost reports whether an untrusted host authenticated a user. Principals that stand for a job's owner name no host.
func IsFromUntrustedHost(v *state.View, p *apiv1.Principal) bool {
	return p.GetVouchedBy() != "" && RequiresTrust(v) && !HostRecord(v, p.VouchedBy).GetTrusted()
}

// isOperatorAccount reports whether a user is an operator or admin on a trusted host.
func isOperatorAccount(v *state.View, uid uint32, name string) bool {
	if isAdminUID(v, uid) {
		return true
	}
	return quota.UserOf(v, name).GetAdminLevel() == apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR
}

// CheckOperatorHost refuses an operator or admin whom an untrusted host authenticated. Other principals pass.
func CheckOperatorHost(v *state.View, p *apiv1.Principal) *apiv1.ErrorDetail {
	if IsFromUntrustedHost(v, p) && isOperatorAccount(v, p.Uid, p.Name) {
		return refuseUntrustedHost(p, "it may not act for "+p.Name+", who is an operator or admin")
	}
	return nil
}

// CheckJobHost refuses a caller from an untrusted host if the caller or the job's owner is an operator or admin, unless the caller
// owns the job and the job is allocated on that host. The owner is looked at too, because a host can pair a uid with any name.
func CheckJobHost(v *state.View, p *apiv1.Principal, job *apiv1.Job) *apiv1.ErrorDetail {
	if !IsOwner(p, job) {
		return CheckOperatorHost(v, p)
	}
	if isConfinedOwner(v, p, job) && !isAllocatedOn(v, job, p.VouchedBy) {
		return refuseUntrustedHost(p, "it may act on a job of an operator or admin only while that job runs there")
	}
	return nil
}

// isConfinedOwner reports whether the owner of a job is an operator or admin who calls from an untrusted host.
func isConfinedOwner(v *state.View, p *apiv1.Principal, job *apiv1.Job) bool {
	if !IsFromUntrustedHost(v, p) {
		return false
	}
	return isOperatorAccount(v, p.Uid, p.Name) || isOperatorAccount(v, job.Owner.Uid, job.Owner.User)
}

func isAllocatedOn(v *state.View, job *apiv1.Job, host string) bool {
	node := v.NodeByName(host)
	if node == nil {
		return false
	}
	for attempt := range v.NodeAttempts(node.Number) {
		if attempt.JobId == job.Id {
			return true
		}
	}
	return false
}

func refuseUntrustedHost(p *apiv1.Principal, consequence string) *apiv1.ErrorDetail {
	return txn.Refuse("HOST_NOT_TRUSTED", HostSubject(p.VouchedBy),
		"host %s is not trusted, so %s; use a trusted host, such as a controller, or run `muster hosts trust %s` there",
		p.VouchedBy, consequence, p.VouchedBy)
}

// checkJobCommandHost is CheckJobHost, and also keeps an untrusted host from reaching beyond the job that it runs.
func checkJobCommandHost(v *state.View, cmd *logv1.Command, job *apiv1.Job) *apiv1.ErrorDetail {
	p := cmd.Principal
	if refusal := CheckJobHost(v, p, job); refusal != nil {
		return refusal
	}
	if !IsOwner(p, job) || !isConfinedOwner(v, p, job) {
		return nil
	}
	switch op := cmd.Op.(type) {
	case *logv1.Command_UpdateJobs:
		if !keepsWhatRuns(op.UpdateJobs.GetRequest()) {
			return refuseUntrustedHost(p, "it may only requeue a job of an operator or admin, or change its comment or time limit")
		}
	case *logv1.Command_CreateStep:
		if trusted := findTrustedNode(v, job); trusted != "" {
			return refuseUntrustedHost(p, "it may not start steps of an operator or admin in a job that also has the trusted node "+trusted)
		}
		return checkBlobOfJob(v, p, job, op.CreateStep.Spec.GetEnvironmentBlob(), op.CreateStep.Blobs)
	case *logv1.Command_PublishOutputs:
		return checkBlobOfJob(v, p, job, op.PublishOutputs.JsonBlob, nil)
	}
	return nil
}

// keepsWhatRuns reports whether an update leaves a job's files and its choice of nodes as they were submitted.
func keepsWhatRuns(r *apiv1.UpdateJobRequest) bool {
	switch r.GetChange().(type) {
	case *apiv1.UpdateJobRequest_Requeue, *apiv1.UpdateJobRequest_Comment, *apiv1.UpdateJobRequest_TimeLimitS:
		return true
	default:
		return false
	}
}

// findTrustedNode returns the name of a trusted node of the job's current attempt, or "".
func findTrustedNode(v *state.View, job *apiv1.Job) string {
	attempt := v.Attempt(job.Id, job.Status.Attempt)
	if attempt == nil {
		return ""
	}
	for _, number := range records.NodesOf(attempt.Placement) {
		name := v.Node(number).GetSpec().GetName()
		if HostRecord(v, name).GetTrusted() {
			return name
		}
	}
	return ""
}

// checkBlobOfJob refuses a reference to a blob that only other jobs use: hashes are public, and the job's nodes could then read it.
func checkBlobOfJob(v *state.View, p *apiv1.Principal, job *apiv1.Job, sha string, sent []*logv1.BlobContent) *apiv1.ErrorDetail {
	callerHasContent := slices.ContainsFunc(sent, func(b *logv1.BlobContent) bool { return b.Sha256 == sha })
	if sha == "" || callerHasContent || v.Blob(sha).GetReferences() == 0 {
		return nil
	}
	if sha == job.Spec.EnvironmentBlob || sha == job.Status.OutputsBlob {
		return nil
	}
	for attempt := range v.Attempts(job.Id) {
		if attempt.OutputsBlob == sha {
			return nil
		}
	}
	for step := range v.Steps(job.Id) {
		if step.Spec.GetEnvironmentBlob() == sha {
			return nil
		}
	}
	return refuseUntrustedHost(p, "it may not use the stored data of another job of an operator or admin")
}

// HostRecord returns the registry's record for a name, or nil.
func HostRecord(v *state.View, name string) *apiv1.Host {
	return v.Entry(state.EntryHost.Key(name)).GetHost()
}

// HostSubject names a host in ErrorDetail.subject.
func HostSubject(name string) string { return "host " + name }
