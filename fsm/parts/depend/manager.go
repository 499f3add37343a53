package depend

import (
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Manager splits arrays and resolves dependencies within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Devices     *devices.Manager
	Evaluations Evaluations

	// moved has the jobs that the command has started, ended or renamed: others may wait for that.
	moved []move
	// requeued has the ended jobs that the command has requeued, and their arrays. It is only looked up.
	requeued map[uint32]bool
	// upstream has the jobs that the command's new dependencies lead to; nil until they are needed.
	upstream map[uint32]bool
}

// Evaluations hears of each job that has started or ended. Package submit implements it.
type Evaluations interface {
	FollowEvaluations(job *apiv1.Job)
}
