package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/parts/updates"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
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
		m.store.ChangeSpec(m.s.Job(id), func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) {
			spec.Recovery = updates.WithPolicyChange(spec.Recovery, change)
		})
		m.warnOfOlderSupervisor(m.s.Job(id))
	}
}

// warnOfOlderSupervisor is needed because running steps keep their supervisors. Those of release 0.11 pass the SIGTERM of
// a grace period to DeepSpeed's launcher, which kills the ranks 30 s later.
func (m *Machine) warnOfOlderSupervisor(job *apiv1.Job) {
	a := m.store.LastAttempt(job)
	if a.GetState() != records.AttemptRunning || !mayUseDeepSpeed(&m.s.View, job) {
		return
	}
	m.notices.Warn(a, apiv1.AttemptWarning_KIND_OLDER_SUPERVISOR, fmt.Sprintf("if the job uses DeepSpeed's launcher and started "+
		"under Muster 0.11, it has only 30 s to save after a notice; if it needs more, wait for its next save and run: "+
		"muster restart %d", job.Id))
}

// mayUseDeepSpeed also goes by the saves, because the launcher may be hidden in another script.
func mayUseDeepSpeed(v *View, job *apiv1.Job) bool {
	isOfDeepSpeed := func(c *apiv1.Checkpoint) bool { return c.Format == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DEEPSPEED }
	return bytes.Contains(v.Blob(job.Spec.ScriptBlob).GetData(), []byte("deepspeed")) ||
		slices.ContainsFunc(v.Ledger(job.Id), isOfDeepSpeed)
}

// shareSteps makes steps that began at feature level 1 share their devices to their end, as they did so far.
func (m *Machine) shareSteps() {
	for a := range m.s.LiveAttempts() {
		for _, step := range slices.Collect(m.s.LiveSteps(a.JobId, a.Number)) {
			next := state.CopyStep(step)
			next.Revision = m.store.Revision
			next.Spec = proto.Clone(step.Spec).(*apiv1.StepSpec)
			if next.Spec.Resources == nil {
				next.Spec.Resources = &apiv1.ResourceRequest{}
			}
			next.Spec.Resources.Overlap = true
			m.s.PutStep(next)
		}
	}
}
