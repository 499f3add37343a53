package fsm

import (
	"cmp"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/accounts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/planted"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
)

// AccountsChanged returns when accounts, users or qualities of service were changed last; nil if never.
func AccountsChanged(v *View) *apiv1.Revision { return accounts.Changed(v) }

// enrol fills in the account and the quality of service that a job did not name.
func (m *Machine) enrol(spec *apiv1.JobSpec, p *apiv1.Principal) {
	if m.s.Level() < level.Accounts || spec == nil {
		return
	}
	spec.Account, spec.Qos = quota.Named(&m.s.View, spec, p)
}

// checkAccess says why a job may not have the account and quality of service that it names, or the licences.
func checkAccess(v *View, spec *apiv1.JobSpec, p *apiv1.Principal) *apiv1.ErrorDetail {
	for _, l := range spec.Resources.GetLicenses() {
		q, known := quota.Licence(v, l.GetName())
		if !known || l.Count == 0 || uint64(l.Count) > q.Units {
			return refuse("LICENSE_INVALID", "licence "+l.GetName(), "asks for %d units of licence %s; the cluster counts %d", l.GetCount(), l.GetName(), q.Units)
		}
	}
	if len(p.GetAccounts()) > 0 {
		if refusal := checkScope(v, p, cmp.Or(spec.Account, quota.DefaultAccount(v, p))); refusal != nil {
			return refusal
		}
	}
	if !quota.Enforced(v) || p.GetKind() != userKind {
		return nil
	}
	account, qos := quota.Named(v, spec, p)
	switch {
	case account == "":
		return refuse("ACCOUNT_INVALID", "account", "user %s is in no account; ask an operator: sacctmgr add user %s account=NAME", p.Name, p.Name)
	case !quota.IsMember(v, account, p):
		return refuse("ACCOUNT_INVALID", "account "+account, "user %s is not in account %s", p.Name, account)
	case qos != "" && quota.QosOf(v, qos) == nil:
		return refuse("QOS_INVALID", "qos "+qos, "there is no quality of service %s", qos)
	}
	allowed := quota.AllowedQos(v, account, p.Name)
	if qos == "" && v.Level() >= level.ClosedLists && !slices.Contains(allowed, quota.Normal) {
		return refuse("QOS_INVALID", "qos "+quota.Normal, "user %s has no default QOS in account %s and may not use %s; choose one with --qos: %s",
			p.Name, account, quota.Normal, strings.Join(allowed, ", "))
	}
	if qos != "" && len(allowed) > 0 && !slices.Contains(allowed, qos) {
		return refuse("QOS_INVALID", "qos "+qos, "user %s may not use quality of service %s in account %s; allowed: %s", p.Name, qos, account, strings.Join(allowed, ", "))
	}
	return nil
}

// admitted says why a partition does not take jobs with an account and a quality of service.
func admitted(v *View, p *apiv1.Partition, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	if len(p.AllowAccounts)+len(p.DenyAccounts)+len(p.AllowQos) == 0 && p.MinNodes == 0 {
		return nil
	}
	account, qos := quota.Named(v, spec, owner)
	qos = quota.Called(v, qos)
	accountOK, qosOK := quota.PartitionAdmits(v, p, account, qos)
	switch need := shape.Of(spec.Resources); {
	case !accountOK:
		return refuse("ACCOUNT_INVALID", "partition "+p.Name, "jobs of account %q may not use partition %s", account, p.Name)
	case !qosOK:
		return refuse("QOS_INVALID", "partition "+p.Name, "jobs with quality of service %q may not use partition %s", qos, p.Name)
	case need.NodesMin < uint64(p.MinNodes):
		return refuse("NODES_TOO_FEW", "partition "+p.Name, "asks for %d nodes; partition %s is for jobs of %d or more", need.NodesMin, p.Name, p.MinNodes)
	default:
		return nil
	}
}

// checkSubmission says which limit a job exceeds by being submitted.
func (m *Machine) checkSubmission(job *apiv1.Job) *apiv1.ErrorDetail {
	if m.s.Level() < level.Accounts {
		return nil
	}
	if refusal := lodge(&m.s.View, job); refusal != nil {
		return refusal
	}
	who := m.s.Sums().SubjectOf(job)
	if m.s.Level() >= level.LimitsPerPartition && len(job.Spec.Partitions) > 1 {
		who.PartitionQos = "" // It may run in another.
	}
	if most := quota.JobNodes(&m.s.View, who); most != 0 && shape.Of(job.Spec.Resources).NodesMax > uint64(most) {
		job.Spec.Resources.NodesMax = most // It asks for a range, and may have the lower part. The specification belongs to nobody else yet.
	}
	return nil
}

// lodge has a job that is not stored yet wait in the first of its partitions whose limits take it, with a time limit that is allowed there if it names none.
// counted are the sums that have it already.
func lodge(v *View, job *apiv1.Job, counted ...tally.Key) (refusal *apiv1.ErrorDetail) {
	names := []string{job.Status.Partition}
	if v.Level() >= level.LimitsPerPartition && len(job.Spec.Partitions) > 1 {
		open := slices.DeleteFunc(slices.Clone(job.Spec.Partitions), func(name string) bool {
			return admitted(v, v.Partition(name), job.Spec, nil) != nil || checkPartition(v, job.Spec, v.Partition(name)) != nil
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
		if why := quota.Refuse(v, who, job.Spec.Resources, leastTime(job.Spec), tally.Elements(job), counted...); why != "" {
			refusal = cmp.Or(refusal, refuse("LIMIT_EXCEEDED", "limits", "%s", why))
			continue
		}
		job.Status.Partition = name
		if most, _ := quota.JobTime(v, who); most != 0 && (job.Spec.TimeLimitS == 0 || job.Spec.TimeMinS != 0) {
			job.Status.TimeLimitS = min(job.Status.TimeLimitS, most)
		}
		return nil
	}
	return refusal
}

// relodge completes a change of where or for whom a job waits, or says why the limits there would not take it as a new one.
func (m *Machine) relodge(job *apiv1.Job, change func(*apiv1.JobSpec, *apiv1.JobStatus)) (func(*apiv1.JobSpec, *apiv1.JobStatus), *apiv1.ErrorDetail) {
	if m.s.Level() < level.LimitsPerPartition {
		return change, nil
	}
	next := state.CopyJob(job)
	next.Spec, next.Status = state.CopyJobSpec(job.Spec), state.CopyJobStatus(job.Status)
	change(next.Spec, next.Status)
	refusal := lodge(&m.s.View, next, slices.Collect(m.s.Sums().Keys(m.s.Sums().SubjectOf(job)))...)
	return func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		change(spec, s)
		s.Partition, s.TimeLimitS = next.Status.Partition, next.Status.TimeLimitS
	}, refusal
}

// Barred says why a job may not start in one of the several partitions that it names: its lists, or the time that its quality of service allows. It is nil if it may.
func Barred(v *View, job *apiv1.Job, partition string) *apiv1.ErrorDetail {
	p := v.Partition(partition)
	if p == nil || len(job.Spec.Partitions) < 2 {
		return nil
	}
	if q := quota.QosOf(v, p.Qos); q != nil && quota.Enforced(v) {
		for _, l := range []*apiv1.Limits{q.Limits, q.UserLimits, q.AccountLimits} {
			if most := l.GetJobTimeS(); most != 0 && job.Status.TimeLimitS > most {
				return refuse("LIMIT_EXCEEDED", "limits", "asks for %s; qos %s of partition %s allows %s", duration(job.Status.TimeLimitS), q.Name, p.Name, duration(most))
			}
		}
	}
	return admitted(v, p, job.Spec, nil)
}

// checkQuotas says which limit a placement would exceed.
func (m *Machine) checkQuotas(p *logv1.Place, job *apiv1.Job) *apiv1.ErrorDetail {
	if m.s.Level() < level.Accounts || planted.Active(m.faults.IgnoreQuotas) {
		return nil
	}
	next := &apiv1.Attempt{Placement: p.Placement, State: attemptPreparing, TimeLimitS: job.Status.TimeLimitS}
	for _, g := range p.Spares.GetGroups() {
		for range g.Nodes {
			next.Kept = append(next.Kept, &apiv1.Leftover{CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb})
		}
	}
	need, own := tally.UseOf(next), m.s.Held(job.Id)
	// One that only replaces nodes goes on as it was let in.
	last := m.lastAttempt(job)
	anew := m.s.Level() >= level.LimitsPerPartition && (last == nil || !isLive(last) && last.KeepUntil == nil)
	if refusal := Barred(&m.s.View, job, p.Partition); anew && refusal != nil {
		return refusal
	}
	for _, q := range quota.Of(&m.s.View, m.s.Sums().SubjectIn(job, p.Partition)) {
		if why := q.Beyond(need, 0); anew && why != "" {
			return refuse("QUOTA_REACHED", jobSubject(job.Id), "%s", why)
		}
		if why := q.Excess(m.s.Sums().Of(q.Key).Less(own), own, need); why != "" {
			return refuse("QUOTA_REACHED", jobSubject(job.Id), "%s", why)
		}
	}
	for _, l := range job.Spec.Resources.GetLicenses() {
		mine := tally.Use{}
		if own.Jobs > 0 {
			mine.Units = uint64(l.Count)
		}
		q, _ := quota.Licence(&m.s.View, l.Name)
		if why := q.Excess(m.s.Sums().Of(q.Key).Less(mine), mine, tally.Use{Units: uint64(l.Count)}); why != "" {
			return refuse("QUOTA_REACHED", jobSubject(job.Id), "%s", why)
		}
	}
	return nil
}

// submitter is a job's owner as a principal.
func submitter(job *apiv1.Job) *apiv1.Principal {
	return &apiv1.Principal{Kind: userKind, Uid: job.Owner.Uid, Gid: job.Owner.Gid, Name: job.Owner.User}
}

// checkRights says why a user may not have a job's account or quality of service, or use any of its partitions.
func checkRights(v *View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	if refusal := checkAccess(v, spec, owner); refusal != nil {
		return refusal
	}
	candidates, refusal := candidatePartitions(v, spec)
	for _, p := range candidates {
		if refusal = admitted(v, p, spec, owner); refusal == nil {
			break
		}
	}
	return refusal
}

// checkReturn says why a job that has ended may not be queued again: its owner could not submit it now. An operator may all the same.
func (m *Machine) checkReturn(job *apiv1.Job) *apiv1.ErrorDetail {
	v := &m.s.View
	if v.Level() < level.LimitsPerPartition || IsOperator(v, m.cmd.Principal) {
		return nil
	}
	if why := quota.Refuse(v, v.Sums().SubjectOf(job), job.Spec.Resources, job.Status.TimeLimitS, tally.Elements(job)); why != "" {
		return refuse("LIMIT_EXCEEDED", jobSubject(job.Id), "%s", why)
	}
	return checkRights(v, job.Spec, submitter(job))
}

// setWho gives a waiting job another account or quality of service, as if its owner submitted it with that.
func (m *Machine) setWho(job *apiv1.Job, change func(*apiv1.JobSpec)) *apiv1.ErrorDetail {
	if job.Status.State != jobPending {
		return refuse("JOB_NOT_PENDING", jobSubject(job.Id), "job %d does not wait any more; it keeps its account and quality of service", job.Id)
	}
	owner := submitter(job)
	moved := state.CopyJobSpec(job.Spec)
	change(moved)
	moved.Account, moved.Qos = quota.Named(&m.s.View, moved, owner)
	if refusal := checkRights(&m.s.View, moved, owner); refusal != nil {
		return refusal
	}
	next := state.CopyJob(job)
	next.Spec = moved
	who := m.s.Sums().SubjectOf(next)
	if m.s.Level() < level.LimitsPerPartition && who != m.s.Sums().SubjectOf(job) {
		if why := quota.Refuse(&m.s.View, who, moved.Resources, leastTime(moved), 0); why != "" {
			return refuse("LIMIT_EXCEEDED", "limits", "%s", why)
		}
	}
	move, refusal := m.relodge(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { spec.Account, spec.Qos = moved.Account, moved.Qos })
	if refusal == nil {
		m.changeSpec(job, move)
	}
	return refusal
}

// maxLicenses bounds the licences that a cluster counts, which are searched linearly.
const maxLicenses = 1000

// checkLicenses checks the licences of a configuration.
func checkLicenses(all []*apiv1.License) *apiv1.ErrorDetail {
	if len(all) > maxLicenses {
		return refuse("CONFIGURATION_INVALID", "settings.licenses", "%d licences are too many; at most %d are possible", len(all), maxLicenses)
	}
	seen := make(map[string]bool, len(all))
	for _, l := range all {
		if !validName(l.GetName()) || seen[l.Name] {
			return refuse("CONFIGURATION_INVALID", "settings.licenses", "licence %q has no valid name, or is there twice", l.GetName())
		}
		seen[l.Name] = true
	}
	return nil
}
