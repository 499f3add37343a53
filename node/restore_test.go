package node

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/internal/retention"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const restoredIncarnation = 50_000

// restorable is a fake whose state can be restored. Its fields are guarded by the fake's lock.
type restorable struct {
	*fake
	incarnation uint64
	open        *logv1.Restore
	inventory   *logv1.Inventory
}

func newRestorable(t *testing.T) *restorable { return &restorable{fake: newFake(t), incarnation: 1} }

func (r *restorable) begin(dir string) *life {
	return r.fake.begin(dir, func(cfg *Config) { cfg.Controllers = r })
}

// restore begins the new incarnation from a state of the first revisions, with jobs up to 50 and these orders.
func (r *restorable) restore(desired ...*nodev1.DesiredAttempt) {
	r.update(func() {
		r.incarnation, r.rejoin, r.desired = restoredIncarnation, true, desired
		r.open = &logv1.Restore{
			Incarnation: restoredIncarnation, Time: timestamppb.Now(), StateRevision: &apiv1.Revision{Incarnation: 1, Index: 1}, LastJobId: 50,
		}
	})
	r.eventually("the node has reported", func() bool { return r.inventory != nil })
}

// position moves a revision of the fake into the present incarnation. r.mu is held.
func (r *restorable) position(revision *apiv1.Revision) *logv1.Position {
	revision.Incarnation = r.incarnation
	position := &logv1.Position{ClusterId: "x", Revision: revision}
	if r.incarnation > 1 {
		position.RestoredIncarnation = r.incarnation
	}
	return position
}

func (r *restorable) Join(ctx context.Context, address string, req *nodev1.JoinRequest) (*nodev1.JoinResponse, error) {
	res, err := r.fake.Join(ctx, address, req)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		res.Position = r.position(res.Revision)
	}
	return res, err
}

func (r *restorable) Sync(ctx context.Context, address string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	req = proto.CloneOf(req)
	if req.Holds != nil {
		req.Holds.Incarnation = 1
	}
	r.mu.Lock()
	if req.Inventory != nil {
		r.inventory = req.Inventory
	}
	r.mu.Unlock()
	res, err := r.fake.Sync(ctx, address, req)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		res.Rejoin = res.Rejoin || req.Seen.GetIncarnation() < r.incarnation
		res.Position, res.Restore = r.position(res.Revision), r.open
	}
	return res, err
}

func (r *restorable) start(job uint32, workDir, script string) *nodev1.DesiredAttempt {
	var order *nodev1.DesiredAttempt
	r.batch(job, workDir, script, func(d *nodev1.DesiredAttempt) { order = d })
	r.eventually("prepared", func() bool { return r.state(job, environ.BatchStep) == prepared })
	r.want(job, running)
	r.mu.Lock()
	defer r.mu.Unlock()
	return proto.CloneOf(order)
}

func TestAfterARestoreANodeReportsAJobThatItHasForgottenAndDoesNotRunItAgain(t *testing.T) {
	r, dir, work := newRestorable(t), t.TempDir(), t.TempDir()
	l := r.begin(dir)
	stale := r.start(50, work, "#!/bin/sh\necho run >> runs; exit 3\n")
	r.eventually("ended", func() bool { return r.ended(50, environ.BatchStep) != nil })
	r.want(50, ended)
	r.eventually("reaped", func() bool { return r.reaped(50) })
	r.update(func() { r.desired = nil })
	waitFor(t, func() bool {
		l.setRetention(retention.Limits{}).Trigger()
		records, _ := os.ReadDir(agentdir.AttemptsDir(dir))
		return len(records) == 0
	})
	if err := l.end(); err != nil {
		t.Fatal(err)
	}
	l = r.begin(dir)

	r.restore(stale)
	r.mu.Lock()
	inventory := r.inventory
	r.mu.Unlock()
	if past := inventory.Past; len(past) != 1 || past[0].JobId != 50 || past[0].GetExitCode() != 3 || inventory.KnownSince.GetIncarnation() != 1 {
		t.Fatalf("the inventory is %v", inventory)
	}
	l.a.reconcile(t.Context())
	if records, _ := os.ReadDir(agentdir.AttemptsDir(dir)); len(records) > 0 || read(t, filepath.Join(work, "runs")) != "run\n" {
		t.Fatal("the node has taken up the job again")
	}
}

func TestUnknownWorkRunsOnAndIsReportedUntilTheWaitForAdoptionIsOver(t *testing.T) {
	r := newRestorable(t)
	l := r.begin(t.TempDir())
	r.start(60, t.TempDir(), "#!/bin/sh\nsleep 600\n")
	r.eventually("running", func() bool { return r.state(60, environ.BatchStep) == running })

	r.restore()
	r.mu.Lock()
	live := r.inventory.Live
	r.mu.Unlock()
	if len(live) != 1 || live[0].Job.GetId() != 60 || live[0].Share.GetTasks() != 1 || len(live[0].Blobs) != 2 {
		t.Fatalf("the node runs %v", live)
	}
	l.a.reconcile(t.Context())
	if !slices.ContainsFunc(l.a.Status().Actual, func(a *nodev1.ActualAttempt) bool { return a.JobId == 60 && a.State == running }) {
		t.Fatal("the job was ended before it could be adopted")
	}
	r.update(func() { r.open, r.inventory = nil, nil })
	r.eventually("the node reports the job after the restore is settled", func() bool {
		return r.reaped(60) || (len(r.inventory.GetLive()) == 1 && r.inventory.KnownSince == nil)
	})
	l.a.mu.Lock()
	kept, _ := l.a.health.Conditions.Of("adoption")
	l.a.restore.AdoptionWait = 0
	l.a.mu.Unlock()
	if len(kept) != 1 {
		t.Fatal("the job was ended when the restore was settled")
	}
	l.a.work.Notify()
	r.eventually("the job that was not adopted is ended", func() bool { return r.reaped(60) })
}

// The replaced controller here is of a release that does not notice by itself.
func TestANodeThatHasSeenARestoreRefusesAReplacedControllerAlsoAfterARestart(t *testing.T) {
	r, dir := newRestorable(t), t.TempDir()
	l := r.begin(dir)
	r.restore()
	if err := l.end(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, "position")); err != nil { // as a crash may
		t.Fatal(err)
	}
	old := newRestorable(t)
	l = old.begin(dir)
	old.eventually("the node has tried both addresses again", func() bool { return len(old.joins) > 3 || len(old.syncs) > 0 })
	old.mu.Lock()
	synced, told := len(old.syncs) > 0, old.joins[0].Position.GetRestoredIncarnation()
	old.mu.Unlock()
	if _, controllers := l.a.Cluster(); synced || told != restoredIncarnation || len(controllers) > 0 {
		t.Fatalf("synced: %v; it named the restore %d; commands are sent to %v", synced, told, controllers)
	}
}
