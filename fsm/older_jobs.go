package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file takes the --auto-resume jobs of earlier levels along when the cluster reaches level.UpgradedJobs. The other
// fixes of that level apply to them by themselves.

const (
	// These are the limits that a new job got in release 0.12.0. Without them, a sound wait of 210 s ends an attempt.
	upgradedStandstillS, upgradedConfirmedStandstillS = 540, 210
	// maxUpgradedWaitingJobs keeps the command well below a lease if a partition's default has given a huge queue --auto-resume.
	maxUpgradedWaitingJobs = 20_000
)

// upgradeOlderJobs stores a policy with each job, and warns of the one harm that stays until a job restarts.
func (m *Machine) upgradeOlderJobs() {
	var ids []uint32
	for job := range m.s.ScanActiveJobs(0) {
		hasRun := job.Status.Attempt > 0
		if policy.Applies(job.Spec) && (hasRun || len(ids) < maxUpgradedWaitingJobs) {
			ids = append(ids, job.Id)
		}
	}
	siteS := m.s.Settings().GetHangStillS()
	change := &apiv1.PolicyChange{Limits: &apiv1.PolicyLimits{
		StandstillS:          cmp.Or(siteS, upgradedStandstillS),
		ConfirmedStandstillS: cmp.Or(siteS, upgradedConfirmedStandstillS),
	}}
	for _, id := range ids {
		m.changeSpec(m.s.Job(id), func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) {
			spec.Recovery = withPolicyChange(spec.Recovery, change)
		})
		m.warnOfOlderSupervisor(m.s.Job(id))
	}
}

// warnOfOlderSupervisor is needed because running steps keep their supervisors. Those of release 0.11 pass the SIGTERM of
// a grace period to DeepSpeed's launcher, which kills the ranks 30 s later.
func (m *Machine) warnOfOlderSupervisor(job *apiv1.Job) {
	a := m.lastAttempt(job)
	if a.GetState() != attemptRunning || !mayUseDeepSpeed(&m.s.View, job) {
		return
	}
	m.warn(a, apiv1.AttemptWarning_KIND_OLDER_SUPERVISOR, fmt.Sprintf("if the job uses DeepSpeed's launcher and started "+
		"under Muster 0.11, it has only 30 s to save after a notice; if it needs more, wait for its next save and run: "+
		"muster restart %d", job.Id))
}

// mayUseDeepSpeed also goes by the saves, because the launcher may be hidden in another script.
func mayUseDeepSpeed(v *View, job *apiv1.Job) bool {
	isOfDeepSpeed := func(c *apiv1.Checkpoint) bool { return c.Format == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DEEPSPEED }
	return bytes.Contains(v.Blob(job.Spec.ScriptBlob).GetData(), []byte("deepspeed")) ||
		slices.ContainsFunc(v.Ledger(job.Id), isOfDeepSpeed)
}
