package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// roundTimeout ends a round that hangs on a silent server. It allows 1 GiB at 10 Mbit/s, up and down.
	roundTimeout = 30 * time.Minute
	// maxFailureText bounds what an error, which may quote a server, adds to the state.
	maxFailureText = 1000
)

// round is one visit to the destination.
type round struct {
	*Scheduler
	view     *fsm.View
	schedule *apiv1.BackupSchedule
	now      time.Time
	// owner is the controller whose backups these are; empty for S3, where all leaders share one series.
	owner string
	store store.Store
	// source is what a backup of this round holds, and header its header.
	source backup.Source
	header backup.Header
}

func (s *Scheduler) newRound(view *fsm.View, now time.Time) *round {
	r := &round{Scheduler: s, view: view, schedule: view.BackupSchedule(), now: now}
	if !store.IsS3(r.schedule.Destination.Location) {
		r.owner = s.Controller.Name
	}
	return r
}

// runRound writes a backup if one is due, applies retention and reports. It returns the time until the next backup is due.
func (s *Scheduler) runRound(ctx context.Context, now time.Time) (time.Duration, error) {
	began := time.Now()
	view, err := s.Cluster.BackupView(ctx)
	if err != nil {
		return 0, fmt.Errorf("read the state: %w", err)
	}
	r := s.newRound(view, now)
	isActive := view.Backups().GetKey() != nil && !r.schedule.GetDisabled() && (r.owner != "" || s.Cluster.IsLeader())
	if !isActive {
		return firstRetry, nil // the local view was stale; Run is about to notice
	}
	bounded, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	last, failure := r.updateDestination(bounded)
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	if err := errors.Join(failure, r.report(ctx, last, failure)); err != nil {
		return 0, err
	}
	due := last.Header.Time.Add(intervalOf(r.schedule))
	return due.Sub(now) - time.Since(began), nil
}

// updateDestination returns the newest intact backup, if there is one, also together with an error.
func (r *round) updateDestination(ctx context.Context) (*store.Archive, error) {
	if err := r.openStore(); err != nil {
		return nil, err
	}
	if err := r.checkMount(); err != nil {
		return nil, err
	}
	if err := r.readSource(); err != nil {
		return nil, err
	}
	archives, orphans, err := r.listOwn(ctx)
	if err != nil {
		return nil, err
	}
	last := r.findIntact(ctx, archives, r.isCurrent)
	var writeErr error
	if last == nil {
		last, writeErr = r.writeBackup(ctx)
	}
	if writeErr != nil {
		// Retention still runs, so that a lower count frees a full disk.
		last = r.findIntact(ctx, archives, func(backup.Header) bool { return true })
	}
	if last == nil {
		return nil, writeErr
	}
	return last, cmp.Or(writeErr, r.deleteExpired(ctx, slices.Concat(archives, orphans), *last))
}

func (r *round) openStore() (err error) {
	destination := r.schedule.Destination
	if !store.IsS3(destination.Location) {
		r.store = store.Directory{Path: cmp.Or(destination.Location, r.DefaultDir), KeepReserve: true}
		return nil
	}
	r.store, err = store.Open(destination.Location, store.OptionsOf(destination))
	return err
}

func (r *round) readSource() (err error) {
	if r.source, err = r.Controller.Source(r.view, r.now); err != nil {
		return err
	}
	r.source.Scheduled = true
	r.header = r.source.Header(r.view.Backups().Key)
	return nil
}

// listOwn returns the scheduled backups that this round is responsible for. Orphans are those of controllers that have left the
// cluster. They count as part of every remaining controller's series, so that they expire.
func (r *round) listOwn(ctx context.Context) (own, orphans []store.Archive, _ error) {
	objects, err := r.store.List(ctx)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	isMember := map[string]bool{}
	for member := range r.view.Members() {
		isMember[member.Name] = true
	}
	for _, object := range objects {
		if !strings.HasSuffix(object.Name, store.ScheduledSuffix) {
			continue
		}
		archive := store.Describe(ctx, r.store, object)
		header := archive.Header
		isOfCluster := archive.Err == nil && header.ClusterID == r.view.ClusterID()
		switch {
		case !isOfCluster || object.Name != store.FileName(header):
		case r.owner == "" || header.Controller == r.owner:
			own = append(own, archive)
		case !isMember[header.Controller]:
			orphans = append(orphans, archive)
		}
	}
	sortNewestFirst(own)
	return own, orphans, nil
}

// isCurrent reports whether a backup makes a new one unnecessary. One from the far future, written under a wrong clock, does not.
func (r *round) isCurrent(header backup.Header) bool {
	isRecent := r.now.Sub(header.Time).Abs() < intervalOf(r.schedule)
	hasPresentKey := header.Recipient == r.header.Recipient
	// On S3 the last leader may have had a key that this one lacks.
	hasPresentCA := header.CAPin == r.header.CAPin && (header.HasCAKey || !r.header.HasCAKey) && !header.Time.Before(lastCAChange(r.view))
	return isRecent && hasPresentKey && hasPresentCA && header.Incarnation == r.view.Incarnation()
}

// lastCAChange returns when a rotation last made the new CA sign, or retired the old one; the zero time if none did.
func lastCAChange(view *fsm.View) time.Time {
	if rotation := identity.Rotation(view); identity.NewCASigns(rotation) {
		return rotation.PhaseTime.AsTime()
	}
	return time.Time{}
}

// findIntact returns the first wanted archive whose checksums match, or nil.
func (r *round) findIntact(ctx context.Context, archives []store.Archive, wanted func(backup.Header) bool) *store.Archive {
	for _, archive := range archives {
		if !wanted(archive.Header) {
			continue
		}
		err := store.Check(ctx, r.store, archive.Name)
		if err == nil {
			return &archive
		}
		r.Log.Warn("a stored backup cannot be used", "location", archive.Location, "error", err)
	}
	return nil
}

// writeBackup stores a backup and reads it back.
func (r *round) writeBackup(ctx context.Context) (*store.Archive, error) {
	var err error
	archive := &store.Archive{Header: r.header}
	archive.Name = store.FileName(archive.Header)
	archive.Location = r.store.Location(archive.Name)
	archive.Size, err = r.store.Put(ctx, archive.Name, func(w io.Writer) error {
		_, err := backup.Write(w, r.source, r.view.Backups().Key)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := store.Check(ctx, r.store, archive.Name); err != nil {
		return nil, fmt.Errorf("read back %s: %w", archive.Location, err)
	}
	r.Log.Info("wrote a scheduled backup", "location", archive.Location, "bytes", archive.Size, "revision", archive.Header.Revision())
	return archive, nil
}

func (r *round) deleteExpired(ctx context.Context, archives []store.Archive, intact store.Archive) error {
	// A restore brings back the retention of its day, and may turn out to be of the wrong backup. So the other restore points stay.
	isOfOtherIncarnation := func(archive store.Archive) bool { return archive.Header.Incarnation != r.view.Incarnation() }
	deletable := slices.DeleteFunc(slices.Clone(archives), isOfOtherIncarnation)
	for _, archive := range selectExpired(deletable, intact, r.schedule) {
		if err := r.store.Delete(ctx, archive.Name); err != nil {
			return fmt.Errorf("old backups cannot be deleted: %w", err)
		}
		r.Log.Info("deleted an expired backup", "location", archive.Location)
	}
	return nil
}

// report records the outcome unless the state has it already.
func (r *round) report(ctx context.Context, last *store.Archive, failure error) error {
	outcome := &apiv1.BackupOutcome{Controller: r.owner}
	if last != nil {
		outcome.Last = last.Record(r.owner)
	}
	if failure != nil {
		outcome.FailureMessage = fmt.Sprintf("%.*s", maxFailureText, strings.ToValidUTF8(failure.Error(), "?"))
		outcome.FailureTime = timestamppb.New(r.now)
	}
	isRecorded := slices.ContainsFunc(r.Cluster.View().Backups().GetOutcomes(), func(recorded *apiv1.BackupOutcome) bool {
		return proto.Equal(recorded, outcome)
	})
	if isRecorded {
		return nil
	}
	if err := r.Cluster.ReportBackup(ctx, r.schedule.Destination, outcome); err != nil {
		return fmt.Errorf("record the outcome: %w", err)
	}
	return nil
}
