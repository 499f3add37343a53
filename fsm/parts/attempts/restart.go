package attempts

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/internal/silence"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/parts/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SettleRestarts carries out the pending restart of a job whose attempts have all ended on all nodes.
func (m *Manager) SettleRestarts(id uint32) {
	last := m.LastAttempt(m.State.Job(id))
	if !restarts.IsPending(last) {
		return
	}
	requested := last.Restart
	m.ChangeAttempt(last, func(a *apiv1.Attempt) {
		a.Restart = &apiv1.RequestedRestart{
			FromStep: requested.FromStep, Message: requested.Message, ApplyTime: m.Now(), IdempotencyKeys: requested.IdempotencyKeys, GraceS: requested.GraceS,
		}
	})
	m.ApplyRestart(m.State.Job(id), requested)
}

// ApplyRestart changes the specification, which takes over the request's references to blobs, and rolls the ledger back.
func (m *Manager) ApplyRestart(job *apiv1.Job, requested *apiv1.RequestedRestart) {
	old, changed := job.Spec, restarts.Changed(job.Spec, requested.Pending)
	if recovery := requested.Pending.GetRecovery(); recovery != nil {
		submit.ChooseHangDetection(m.View(), changed, silence.HasOwnTimeout(&apiv1.JobSpec{Recovery: recovery}))
	}
	for _, a := range slices.Collect(m.State.Attempts(job.Id)) {
		if a.ScriptBlob == "" && changed.ScriptBlob != old.ScriptBlob {
			m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.ScriptBlob = old.ScriptBlob })
			blobs.Hold(m.Tx, old.ScriptBlob)
		}
	}
	blobs.Hold(m.Tx, changed.ScriptBlob, changed.EnvironmentBlob)
	blobs.Release(m.Tx, old.ScriptBlob, old.EnvironmentBlob, requested.Pending.ScriptBlob, requested.Pending.EnvironmentBlob)
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.ScriptBlob, spec.EnvironmentBlob, spec.Args, spec.CommandLine = changed.ScriptBlob, changed.EnvironmentBlob, changed.Args, changed.CommandLine
		spec.ScriptNamesCheckpoint = changed.ScriptNamesCheckpoint
		spec.Recovery, spec.Checkpoint, spec.AutomaticRecovery = changed.Recovery, changed.Checkpoint, changed.AutomaticRecovery
		s.Streak, s.StalledRestarts = nil, 0
		forgetRemedies(m.State.Level(), s, requested)
	})
	ledger.FollowOptions(m.Tx, m.State.Job(job.Id))
	if restarts.ChangesCode(requested.Pending) {
		ledger.UnskipForNewCode(m.Tx, m.State.Job(job.Id))
	}
	if changed.Checkpoint.GetAcceptNan() && !old.Checkpoint.GetAcceptNan() { // never below level.SampledWeights
		ledger.UnskipNaN(m.Tx, m.State.Job(job.Id))
	}
	if requested.FromStep != nil {
		ledger.RollBack(m.Tx, m.State.Job(job.Id), requested.GetFromStep(), requested.Message)
	}
}

// forgetRemedies is for the status of a job that restarts on request: its next run shows nothing about earlier failures.
func forgetRemedies(clusterLevel uint32, s *apiv1.JobStatus, r *apiv1.RequestedRestart) {
	store.CloseSuspicions(s, store.HasSuspicion)
	hasNewCode := restarts.ChangesCode(r.Pending)
	if hasNewCode || r.FromStep != nil { // The restart itself then decides which checkpoints are skipped.
		s.CheckpointTrial = nil
	}
	if hasNewCode && clusterLevel >= level.OutlastedOutages {
		s.OldCodeAttempt = s.Attempt
	}
}
