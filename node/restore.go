package node

import (
	"fmt"
	"iter"
	"maps"

	"github.com/muster-hpc/muster/node/internal/restore"
	"github.com/muster-hpc/muster/node/workorder"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file connects package restore.

func newRestoreTracker(a *Agent) *restore.Tracker {
	return restore.New(restore.Config{
		Dir: a.cfg.Dir, Spec: a.cfg.Spec, IsKeeper: a.cfg.isKeeper(), Work: a.attempts,
		Members: a.members, Hosts: a.hosts, Blobs: &a.cfg.Blobs.cache, Conditions: a.health.Conditions,
		Retell: func() { a.checkpoints.Retell(); a.readiness.Retell() }, Sync: a.news.Notify, Now: a.boot, Log: a.log,
	})
}

// notePosition takes in a move of the node's position in the cluster's history. a.mu is held.
func (a *Agent) notePosition(before, now *logv1.Position) {
	if !a.restore.NotePosition(before, now) {
		return
	}
	for _, at := range a.attempts.all {
		at.settled = a.boot() // the exits of steps are reported again before an attempt is reported gone
	}
}

// The table is the tracker's restore.Work.

func (t *attemptTable) Keys() iter.Seq[workorder.Key] { return maps.Keys(t.all) }
func (t *attemptTable) Has(key workorder.Key) bool    { return t.all[key] != nil }
func (t *attemptTable) MayRun(key workorder.Key) bool { return t.Has(key) && t.all[key].mayRun() }

func (t *attemptTable) Describe(key workorder.Key) *restore.Attempt {
	if !t.Has(key) {
		return nil
	}
	return t.all[key].snapshot()
}

func (at *attempt) snapshot() *restore.Attempt {
	steps := make(map[uint32]*restore.Step, len(at.steps))
	for id, s := range at.steps {
		steps[id] = &restore.Step{Order: s.record.GetOrder(), Phase: s.phase, LimitS: s.limitS, Final: s.final, SettledAt: s.settled}
	}
	return &restore.Attempt{
		Record: at.record, Recorded: at.recordedOrder(), Started: at.started, Steps: steps,
		IsEnding: at.ended || at.reaping, IsOfEarlierBoot: at.isOfEarlierBoot,
	}
}

// RestoredIncarnation returns the incarnation of the last restore that the node has seen; 0 if none.
func (a *Agent) RestoredIncarnation() uint64 { return a.members.Record().GetRestoredIncarnation() }

// AddControllers takes the addresses at which a controller says that the node's cluster is.
func (a *Agent) AddControllers(request *nodev1.AnnounceControllersRequest) error {
	if id := a.members.Record().GetId(); id != "" && id != request.GetClusterId() {
		return fmt.Errorf("node %s belongs to the cluster with id %s", a.cfg.Spec.GetName(), id)
	}
	if err := a.members.CheckIncarnation(request.GetIncarnation()); err != nil {
		return err
	}
	a.members.AddAddresses(request.GetControllers())
	return nil
}
