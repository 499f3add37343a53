package state

import (
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The default schedule. An hour bounds what a disaster loses at the cost of seconds of one CPU. A day of hourly backups and a week
// of daily ones reach back to a mistake that is noticed after a long weekend.
const (
	defaultBackupIntervalS = 3600
	defaultBackupKeep      = 24
	defaultBackupKeepDays  = 7
)

// BackupsKey is the key of the only entry of kind EntryBackups.
var BackupsKey = EntryBackups.Key("cluster")

// Backups returns the key, the schedule and the outcomes of backups; nil if none of them was ever set.
func (v *View) Backups() *logv1.Backups { return v.Entry(BackupsKey).GetBackups() }

// BackupSchedule returns the schedule with every field set.
func (v *View) BackupSchedule() *apiv1.BackupSchedule {
	schedule := &apiv1.BackupSchedule{
		Disabled:    proto.Bool(false),
		Destination: &apiv1.BackupDestination{},
		IntervalS:   proto.Uint32(defaultBackupIntervalS),
		Keep:        proto.Uint32(defaultBackupKeep),
		KeepDays:    proto.Uint32(defaultBackupKeepDays),
	}
	if stored := v.Backups().GetSchedule(); stored != nil {
		proto.Merge(schedule, stored)
	}
	return schedule
}
