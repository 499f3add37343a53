package restore

import (
	"iter"
	"log/slog"
	"time"

	"github.com/muster-hpc/muster/node/internal/access"
	"github.com/muster-hpc/muster/node/internal/blobs"
	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/membership"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// Work is the attempts on the node.
type Work interface {
	Keys() iter.Seq[workorder.Key]
	Has(workorder.Key) bool
	// MayRun reports whether an attempt may still have processes.
	MayRun(workorder.Key) bool
	// Describe returns nil if the node does not have the attempt.
	Describe(workorder.Key) *Attempt
}

// Attempt is an attempt at one moment. Its messages must not be changed.
type Attempt struct {
	Record *nodev1.AttemptRecord
	// Recorded is the order under which one of its steps was prepared, and Started the one that started it. Both may be nil.
	Recorded, Started *nodev1.DesiredAttempt
	IsEnding          bool
	IsOfEarlierBoot   bool
	Steps             map[uint32]*Step
}

// Step is a step at one moment.
type Step struct {
	Order *nodev1.DesiredAttempt
	Phase reconcile.Phase
	// LimitS is the attempt's time limit that its supervisor enforces.
	LimitS uint32
	// Final is nil until it is over. SettledAt is when its end was acknowledged, on the boot-time clock; 0 before.
	Final     *supervisorv1.StepState
	SettledAt time.Duration
}

// Config is the input of a Tracker.
type Config struct {
	// Dir is the agent's directory.
	Dir        string
	Spec       *apiv1.NodeSpec
	IsKeeper   bool
	Work       Work
	Members    *membership.Membership
	Hosts      *access.Hosts
	Blobs      *blobs.Cache
	Conditions *conditions.Set
	// Retell has the checkpoints and readiness of running attempts reported again, and Sync asks for a Sync. Neither may block.
	Retell, Sync func()
	// Now is the boot-time clock.
	Now func() time.Duration
	Log *slog.Logger
}

// Tracker follows the incarnations of the controllers' state for one node.
type Tracker struct {
	// AdoptionWait is how long unknown work is kept after a restore. Tests shorten it.
	AdoptionWait time.Duration

	cfg      Config
	restore  restoreState
	rollback rollback
}

// New returns a Tracker that has noticed nothing.
func New(cfg Config) *Tracker { return &Tracker{AdoptionWait: adoption.Wait, cfg: cfg} }

// NotePosition takes in a move of the node's position in the cluster's history, and reports whether a new incarnation has begun.
func (t *Tracker) NotePosition(before, now *logv1.Position) bool {
	if before.GetRevision() == nil || now.GetRevision().GetIncarnation() <= before.GetRevision().GetIncarnation() {
		return false
	}
	t.rollback = rollback{}
	if !t.noteRestore(before, now) {
		t.cfg.Log.Warn("the controllers' state was rolled back; jobs that are missing from it will be terminated",
			"seen_index", before.GetRevision().GetIndex(), "seen_job_id", before.GetLastJobId(), "incarnation", now.GetRevision().GetIncarnation())
		t.rollback.since = clustertime.Now()
	}
	return true
}

// Orders returns the orders that the node carries out: what the controllers desire, and the ends of lost work. revision is that of
// desired; nil while the node joins again.
func (t *Tracker) Orders(desired []*nodev1.DesiredAttempt, revision *apiv1.Revision) []*nodev1.DesiredAttempt {
	if revision != nil {
		t.rollback.incarnation = revision.GetIncarnation()
	}
	switch {
	case t.restore.open != nil:
		return t.ordersDuringRestore(desired)
	case t.rollback.incarnation <= 1:
		return desired
	}
	return t.ordersAfterRollback(desired)
}
