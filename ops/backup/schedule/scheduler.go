package schedule

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/store"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// pollInterval is how soon a change of key, schedule, CA or leader is noticed. Polling is cheaper than waking for every log entry.
	pollInterval = 250 * time.Millisecond
	// firstRetry and lastRetry bound the back-off after a failure, which never exceeds the schedule's interval.
	firstRetry = 5 * time.Second
	lastRetry  = 10 * time.Minute
	// presenceInterval is how soon the loss of the newest backup is noticed. Each check costs one listing, which S3 bills.
	presenceInterval = time.Minute
)

// Cluster is what a Scheduler needs of its controller.
type Cluster interface {
	// View returns the local state, which may be stale.
	View() *fsm.View
	// IsLeader reports whether this controller leads.
	IsLeader() bool
	// BackupView returns a linearizable view.
	BackupView(context.Context) (*fsm.View, error)
	// ReportBackup records an outcome in the state.
	ReportBackup(context.Context, *apiv1.BackupDestination, *apiv1.BackupOutcome) error
}

// Scheduler writes one controller's scheduled backups.
type Scheduler struct {
	Cluster    Cluster
	Controller backup.Controller
	// DefaultDir is the destination if the schedule names none.
	DefaultDir string
	// MountFile remembers the mount point of a destination directory across restarts; empty means that it is not watched.
	MountFile string
	Log       *slog.Logger
}

// policy is everything whose change makes the Scheduler start over.
type policy struct {
	// stored has the key, the schedule and the time of their last change.
	stored      *logv1.Backups
	incarnation uint64
	// caChanged is when the state's CA changed, and caKeyWritten when this controller's key file did, which may be later.
	caChanged, caKeyWritten time.Time
	// active is set if this controller has to write backups.
	active bool
}

func (p policy) equal(other policy) bool {
	hasSameCA := p.caChanged.Equal(other.caChanged) && p.caKeyWritten.Equal(other.caKeyWritten)
	return hasSameCA && p.active == other.active && p.incarnation == other.incarnation && proto.Equal(p.stored, other.stored)
}

func (s *Scheduler) currentPolicy() policy {
	view := s.Cluster.View()
	backups := view.Backups()
	if backups.GetKey() == nil || backups.Schedule.GetDisabled() {
		return policy{}
	}
	isShared := store.IsS3(backups.Schedule.GetDestination().GetLocation())
	current := policy{
		stored:      &logv1.Backups{Key: backups.Key, Schedule: backups.Schedule, ChangeTime: backups.ChangeTime},
		incarnation: view.Incarnation(),
		caChanged:   lastCAChange(view),
		active:      !isShared || s.Cluster.IsLeader(),
	}
	if keyFile, err := os.Stat(filepath.Join(s.Controller.TLSDir, "ca-key.pem")); err == nil {
		current.caKeyWritten = keyFile.ModTime()
	}
	return current
}

// Run writes backups until ctx ends. A backup in progress is abandoned when the policy changes.
func (s *Scheduler) Run(ctx context.Context) {
	for ctx.Err() == nil {
		current := s.currentPolicy()
		whileCurrent, cancel := context.WithCancel(ctx)
		var group sync.WaitGroup
		if current.active {
			group.Go(func() { wake.Supervise(whileCurrent, "backups", s.repeatRounds) })
		}
		for wake.Sleep(ctx, pollInterval) {
			if !s.currentPolicy().equal(current) {
				break
			}
		}
		cancel()
		group.Wait()
	}
}

func (s *Scheduler) repeatRounds(ctx context.Context) {
	retry := wake.NewBackoff(firstRetry, lastRetry)
	for ctx.Err() == nil {
		wait, err := s.runRound(ctx, clustertime.Now())
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			retry.Reset()
			s.watchNewest(ctx, wait)
		} else {
			wait = min(retry.NextBackOff(), intervalOf(s.Cluster.View().BackupSchedule()))
			s.Log.Warn("the scheduled backup failed", "error", err, "retry_in", wait)
			wake.Sleep(ctx, wait)
		}
	}
}

// watchNewest waits until the next backup is due, or the destination no longer shows the newest one.
func (s *Scheduler) watchNewest(ctx context.Context, wait time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for wake.Sleep(ctx, presenceInterval) {
		if !s.isNewestStored(ctx) && ctx.Err() == nil {
			s.Log.Warn("the newest scheduled backup is missing, changed or out of reach; checking the destination")
			return
		}
	}
}

// isNewestStored reports whether the destination lists the backup that is on record for it, with its size.
func (s *Scheduler) isNewestStored(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, presenceInterval)
	defer cancel()
	r := s.newRound(s.Cluster.View(), clustertime.Now())
	outcomes := r.view.Backups().GetOutcomes()
	own := slices.IndexFunc(outcomes, func(outcome *apiv1.BackupOutcome) bool { return outcome.Controller == r.owner })
	if own < 0 || r.openStore() != nil {
		return false
	}
	last := outcomes[own].Last
	objects, err := r.store.List(ctx)
	return err == nil && slices.ContainsFunc(objects, func(object store.Object) bool {
		return r.store.Location(object.Name) == last.GetLocation() && uint64(object.Size) == last.GetSizeBytes()
	})
}

func intervalOf(schedule *apiv1.BackupSchedule) time.Duration {
	return time.Duration(schedule.GetIntervalS()) * time.Second
}
