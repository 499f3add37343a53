package attempts

import (
	"github.com/muster-hpc/muster/fsm/parts/blame"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Manager ends attempts and steps within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Devices   *devices.Manager
	Notices   *notices.Manager
	Depend    *depend.Manager
	Outcome   *outcome.Manager
	Blame     *blame.Manager
	Diagnoser Diagnoser
	Roles     RoleReviewer

	drafts drafts
}

// Diagnoser finds out why attempts and replica groups fail. Package failures implements it and documents the methods.
type Diagnoser interface {
	ConcludeEvidence(a *apiv1.Attempt) *apiv1.Attempt
	DiagnoseAttempt(job *apiv1.Job, a *apiv1.Attempt, e outcome.Ending) FollowUp
	DropGroupDiagnoses(next *apiv1.Attempt)
	FinishUnlessDrilled(a *apiv1.Attempt, e outcome.Ending)
	NoteGroupLoss(a *apiv1.Attempt, node uint32, change *apiv1.NodeChange)
	NoteGroupStepEnded(step *apiv1.Step)
	OpenPairSearch(a *apiv1.Attempt) *apiv1.PairSearch
	QueueRemedyReview(a *apiv1.Attempt)
	QueueReview(a *apiv1.Attempt)
	TakeEvidence(a *apiv1.Attempt, node uint32, isAlive bool) *apiv1.Attempt
}

// RoleReviewer follows the steps of roles' replicas. Package services implements it.
type RoleReviewer interface {
	QueueReview(job, attempt uint32)
}
