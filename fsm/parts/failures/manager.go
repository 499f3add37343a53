package failures

import (
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/blame"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Manager diagnoses failures within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Devices  *devices.Manager
	Notices  *notices.Manager
	Blame    *blame.Manager
	Attempts *attempts.Manager

	// dueForReview has the attempts whose evidence the command may have completed.
	dueForReview []uint64
	// endedGroups has the steps of replica groups that it has ended.
	endedGroups []*apiv1.Step
	// awaited finds a node whose evidence is still to come.
	awaited store.NodeSearch
}
