package admission

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/internal/usergroups"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// FillAccount fills in the account and the quality of service that a job did not name.
func FillAccount(v *state.View, spec *apiv1.JobSpec, p *apiv1.Principal) {
	if v.Level() < level.Accounts || spec == nil {
		return
	}
	spec.Account, spec.Qos = quota.Named(v, spec, p)
}

// checkAccess says why a job may not have the account and quality of service that it names, or the licences.
func checkAccess(v *state.View, spec *apiv1.JobSpec, p *apiv1.Principal) *apiv1.ErrorDetail {
	for _, l := range spec.Resources.GetLicenses() {
		q, known := quota.Licence(v, l.GetName())
		if !known || l.Count == 0 || uint64(l.Count) > q.Units {
			return txn.Refuse("LICENSE_INVALID", "licence "+l.GetName(), "asks for %d units of licence %s; the cluster counts %d", l.GetCount(), l.GetName(), q.Units)
		}
	}
	if len(p.GetAccounts()) > 0 {
		if refusal := access.CheckScope(v, p, cmp.Or(spec.Account, quota.DefaultAccount(v, p))); refusal != nil {
			return refusal
		}
	}
	if !quota.Enforced(v) || p.GetKind() != apiv1.PrincipalKind_PRINCIPAL_KIND_USER {
		return nil
	}
	account, qos := quota.Named(v, spec, p)
	switch {
	case account == "":
		return txn.Refuse("ACCOUNT_INVALID", "account", "user %s is in no account; ask an operator: sacctmgr add user %s account=NAME", p.Name, p.Name)
	case !quota.IsMember(v, account, p):
		return txn.Refuse("ACCOUNT_INVALID", "account "+account, "user %s is not in account %s", p.Name, account)
	case qos != "" && !quota.Exists(v, qos):
		return txn.Refuse("QOS_INVALID", "qos "+qos, "there is no QOS %s", qos)
	}
	allowed := quota.AllowedQos(v, account, p.Name)
	if qos == "" && v.Level() >= level.ClosedLists && !slices.Contains(allowed, quota.Normal) {
		return txn.Refuse("QOS_INVALID", "qos "+quota.Normal, "user %s has no default QOS in account %s and may not use %s; choose one with --qos: %s",
			p.Name, account, quota.Normal, strings.Join(allowed, ", "))
	}
	if qos != "" && len(allowed) > 0 && !slices.Contains(allowed, qos) {
		return txn.Refuse("QOS_INVALID", "qos "+qos, "user %s may not use QOS %s in account %s; allowed: %s", p.Name, qos, account, strings.Join(allowed, ", "))
	}
	return nil
}

// admitted says why a partition does not take jobs with an account and a quality of service.
func admitted(v *state.View, p *apiv1.Partition, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	if refusal := checkGroups(v, p, owner); refusal != nil {
		return refusal
	}
	if len(p.AllowAccounts)+len(p.DenyAccounts)+len(p.AllowQos)+len(p.DenyQos) == 0 && p.MinNodes == 0 {
		return nil
	}
	account, qos := quota.Named(v, spec, owner)
	qos = quota.Called(v, qos)
	accountOK, qosOK := quota.PartitionAdmits(v, p, account, qos)
	switch need := shape.Of(spec.Resources); {
	case !accountOK:
		return txn.Refuse("ACCOUNT_INVALID", "partition "+p.Name, "jobs of account %q may not use partition %s", account, p.Name)
	case !qosOK:
		return txn.Refuse("QOS_INVALID", "partition "+p.Name, "jobs with QOS %q may not use partition %s", qos, p.Name)
	case need.NodesMin < uint64(p.MinNodes):
		return txn.Refuse("NODES_TOO_FEW", "partition "+p.Name, "asks for %d nodes; partition %s is for jobs of %d or more", need.NodesMin, p.Name, p.MinNodes)
	default:
		return nil
	}
}

// checkGroups says why a partition does not take a user's jobs. It admits root, and callers who are no users.
func checkGroups(v *state.View, p *apiv1.Partition, owner *apiv1.Principal) *apiv1.ErrorDetail {
	if owner.GetKind() != apiv1.PrincipalKind_PRINCIPAL_KIND_USER || owner.Uid == 0 || usergroups.Admits(v, p.AllowGroups, owner.Name) {
		return nil
	}
	return txn.Refuse("GROUP_INVALID", "partition "+p.Name, "partition %s is for the groups %s, and user %s is in none of them", p.Name, strings.Join(p.AllowGroups, ", "), owner.Name)
}

// CheckSubmission says which limit a job exceeds by being submitted.
func CheckSubmission(v *state.View, job *apiv1.Job) *apiv1.ErrorDetail {
	if v.Level() < level.Accounts {
		return nil
	}
	if refusal := ChoosePartition(v, job); refusal != nil {
		return refusal
	}
	who := v.Sums().SubjectOf(job)
	if v.Level() >= level.LimitsPerPartition && len(job.Spec.Partitions) > 1 {
		who.PartitionQos = "" // It may run in another.
	}
	if most := quota.JobNodes(v, who); most != 0 && shape.Of(job.Spec.Resources).NodesMax > uint64(most) {
		job.Spec.Resources.NodesMax = most // It asks for a range, and may have the lower part. The specification belongs to nobody else yet.
	}
	return nil
}

// ChoosePartition has a job that is not stored yet wait in the first of its partitions whose limits take it, with a time limit that is allowed there if it names none.
// counted are the sums that have it already.
func ChoosePartition(v *state.View, job *apiv1.Job, counted ...tally.Key) (refusal *apiv1.ErrorDetail) {
	names := []string{job.Status.Partition}
	if v.Level() >= level.LimitsPerPartition && len(job.Spec.Partitions) > 1 {
		open := slices.DeleteFunc(slices.Clone(job.Spec.Partitions), func(name string) bool {
			p := v.Partition(name)
			return admitted(v, p, job.Spec, nil) != nil || checkGroups(v, p, records.OwnerOf(job)) != nil || checkPartition(v, job.Spec, p) != nil
		})
		// A job should not count against the limits of a partition that is too small for it. The estimate only chooses; it refuses nothing.
		likely := slices.DeleteFunc(slices.Clone(open), func(name string) bool { return estimateCapacity(v, job.Spec, v.Partition(name)) != nil })
		if len(likely) > 0 {
			names = likely
		} else if len(open) > 0 {
			names = open
		}
	}
	for _, name := range names {
		who := v.Sums().SubjectIn(job, name)
		if why := quota.Refuse(v, who, job.Spec.Resources, LeastTime(job.Spec), tally.Elements(job), counted...); why != "" {
			refusal = cmp.Or(refusal, txn.Refuse("LIMIT_EXCEEDED", "limits", "%s", why))
			continue
		}
		job.Status.Partition = name
		if most := quota.JobTimeFor(v, who, job.Spec.Resources); most != 0 && (job.Spec.TimeLimitS == 0 || job.Spec.TimeMinS != 0) {
			job.Status.TimeLimitS = min(job.Status.TimeLimitS, most)
		}
		return nil
	}
	return refusal
}

// CheckMove completes a change of where or for whom a job waits, or says why the limits there would not take it as a new one.
func CheckMove(v *state.View, job *apiv1.Job, change func(*apiv1.JobSpec, *apiv1.JobStatus)) (func(*apiv1.JobSpec, *apiv1.JobStatus), *apiv1.ErrorDetail) {
	if v.Level() < level.LimitsPerPartition {
		return change, nil
	}
	next := state.CopyJob(job)
	next.Spec, next.Status = state.CopyJobSpec(job.Spec), state.CopyJobStatus(job.Status)
	change(next.Spec, next.Status)
	refusal := ChoosePartition(v, next, slices.Collect(v.Sums().Keys(v.Sums().SubjectOf(job)))...)
	return func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		change(spec, s)
		s.Partition, s.TimeLimitS = next.Status.Partition, next.Status.TimeLimitS
	}, refusal
}

// Barred says why a job may not start in one of the several partitions that it names: its lists, or the time that its quality of service allows. It is nil if it may.
func Barred(v *state.View, job *apiv1.Job, partition string) *apiv1.ErrorDetail {
	p := v.Partition(partition)
	if p == nil || len(job.Spec.Partitions) < 2 {
		return nil
	}
	if q := quota.QosOf(v, p.Qos); q != nil && quota.Enforced(v) {
		for _, l := range []*apiv1.Limits{q.Limits, q.UserLimits, q.AccountLimits} {
			if most := l.GetJobTimeS(); most != 0 && job.Status.TimeLimitS > most {
				return txn.Refuse("LIMIT_EXCEEDED", "limits", "asks for %s; qos %s of partition %s allows %s", txn.FormatDuration(job.Status.TimeLimitS), q.Name, p.Name, txn.FormatDuration(most))
			}
		}
		limits := quota.Quota{Name: "qos " + q.Name + " of partition " + p.Name, Limits: q.Limits}
		if why := limits.Below(quota.Least(job.Spec.Resources)); why != "" {
			return txn.Refuse("LIMIT_EXCEEDED", "limits", "%s", why)
		}
	}
	return cmp.Or(admitted(v, p, job.Spec, nil), checkGroups(v, p, records.OwnerOf(job)))
}

// CheckRights says why a user may not have a job's account or quality of service, or use any of its partitions.
func CheckRights(v *state.View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	if refusal := checkAccess(v, spec, owner); refusal != nil {
		return refusal
	}
	candidates, refusal := records.CandidatePartitions(v, spec)
	for _, p := range candidates {
		if refusal = admitted(v, p, spec, owner); refusal == nil {
			break
		}
	}
	return refusal
}

// CheckReturn says why a job that has ended may not be queued again: its owner could not submit it now. An operator may all the same.
func CheckReturn(tx txn.Tx, job *apiv1.Job) *apiv1.ErrorDetail {
	v := tx.View()
	if v.Level() < level.LimitsPerPartition || access.IsOperator(v, tx.Caller()) {
		return nil
	}
	if why := quota.Refuse(v, v.Sums().SubjectOf(job), job.Spec.Resources, job.Status.TimeLimitS, tally.Elements(job)); why != "" {
		return txn.Refuse("LIMIT_EXCEEDED", txn.JobSubject(job.Id), "%s", why)
	}
	return CheckRights(v, job.Spec, records.OwnerOf(job))
}

// CheckUserJobs refuses one more active job of a user who has reached the limit.
func CheckUserJobs(tx txn.Tx, owner *apiv1.JobOwner) *apiv1.ErrorDetail {
	limit := tx.State.UserLimits().MaxActiveJobs
	if limit == 0 || tx.State.UsedBy(owner.Uid).ActiveJobs < int64(limit) || !access.IsLimited(tx) {
		return nil
	}
	refusal := txn.Refuse("USER_JOBS_TOO_MANY", "user "+owner.User,
		"user %s has reached the limit of %d pending and running jobs (user_max_active_jobs); wait for some to end, or submit an array", owner.User, limit)
	refusal.RetryAfterMs = access.UserLimitRetryMs
	return refusal
}

// CheckDeniedAccounts refuses a job that names a partition which denies an account above the job's own. From level.ClosedLists it
// refuses nothing: Apply then keeps the job out of that partition.
func CheckDeniedAccounts(v *state.View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	if v.Level() >= level.ClosedLists {
		return nil
	}
	account, _ := quota.Named(v, spec, owner)
	partitions, _ := records.CandidatePartitions(v, spec)
	for _, p := range partitions {
		if !slices.Contains(p.DenyAccounts, account) && quota.Covers(v, p.DenyAccounts, account) {
			return txn.Refuse("ACCOUNT_INVALID", "partition "+p.Name, "jobs of account %q may not use partition %s", account, p.Name)
		}
	}
	return nil
}
