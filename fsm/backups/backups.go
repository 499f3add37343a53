package backups

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// recipientLength is the length of an age X25519 recipient.
	recipientLength = 62
	// maxBackupIntervalS is 30 days; a longer interval is a way to turn backups off by mistake.
	maxBackupIntervalS = 30 * 24 * 3600
	// maxBackupsKept bounds both retention counts, because retention reads the header of every backup.
	maxBackupsKept = 1000
	// maxBackupRecord bounds a destination or a record of a backup: several paths of the longest kind.
	maxBackupRecord = 16 << 10
)

// CheckBackupKey refuses a key of the wrong form.
func CheckBackupKey(key *apiv1.BackupKey) *apiv1.ErrorDetail {
	isRecipient := strings.HasPrefix(key.GetRecipient(), "age1") && len(key.GetRecipient()) == recipientLength
	if !isRecipient || len(key.GetAuthenticationKey()) != sha256.Size {
		return txn.Refuse("BACKUP_KEY_INVALID", "key", "a backup key needs an age X25519 recipient (age1...) and an authentication key of 32 bytes")
	}
	return nil
}

// CheckBackupChange refuses a malformed request. Servers call it before they propose, so that a secret which was typed into the
// wrong field never enters the log. For the same reason it quotes no value.
func CheckBackupChange(request *apiv1.ChangeBackupsRequest) *apiv1.ErrorDetail {
	if request.GetReplaces() != "" && !strings.HasPrefix(request.Replaces, "age1") {
		return txn.Refuse("BACKUP_KEY_INVALID", "replaces", "name the key to replace by its public half (age1...)")
	}
	switch change := request.GetChange().(type) {
	case *apiv1.ChangeBackupsRequest_Key:
		return CheckBackupKey(change.Key)
	case *apiv1.ChangeBackupsRequest_Schedule:
		if problem := findScheduleProblem(change.Schedule); problem != "" {
			return txn.Refuse("BACKUP_SCHEDULE_INVALID", "schedule", "%s", problem)
		}
		return nil
	case *apiv1.ChangeBackupsRequest_Stored:
		return checkStoredBackup(change.Stored)
	}
	return txn.Refuse("CHANGE_MISSING", "change", "the request names no change to the backups")
}

func findScheduleProblem(s *apiv1.BackupSchedule) string {
	switch {
	case s == nil:
		return "the request has no schedule"
	case s.IntervalS != nil && (*s.IntervalS == 0 || *s.IntervalS > maxBackupIntervalS):
		return "the interval must be between 1 second and 30 days"
	case s.Keep != nil && (*s.Keep == 0 || *s.Keep > maxBackupsKept):
		return "the number of backups to keep must be between 1 and 1000"
	case s.GetKeepDays() > maxBackupsKept:
		return "the number of days to keep must be at most 1000"
	case s.Destination != nil:
		return findDestinationProblem(s.Destination)
	}
	return ""
}

func findDestinationProblem(d *apiv1.BackupDestination) string {
	isPath := func(path string) bool { return path == "" || strings.HasPrefix(path, "/") }
	bucketAndPrefix, isS3 := strings.CutPrefix(d.Location, "s3://")
	bucket, _, _ := strings.Cut(bucketAndPrefix, "/")
	hasS3Options := d.S3Endpoint != "" || d.S3Region != "" || d.S3CaFile != "" || d.S3CredentialsFile != "" || d.S3InstanceCredentials
	switch {
	case proto.Size(d) > maxBackupRecord:
		return "the destination is too long"
	case !isS3 && !isPath(d.Location):
		return "the destination must be an absolute directory or s3://BUCKET/PREFIX"
	case !isS3 && hasS3Options:
		return "S3 options need a destination of the form s3://BUCKET/PREFIX"
	case isS3 && (bucket == "" || strings.ContainsAny(bucket, ":@?")):
		return "invalid S3 bucket name: write s3://BUCKET/PREFIX, without credentials or server"
	case strings.ContainsAny(d.S3Endpoint, "@?"):
		return "the S3 endpoint must not hold credentials: put them in a credentials file on each controller"
	case !isPath(d.S3CaFile) || !isPath(d.S3CredentialsFile):
		return "the S3 CA file and credentials file must be absolute paths on the controllers"
	case d.S3InstanceCredentials && d.S3CredentialsFile != "":
		return "choose either instance credentials or a credentials file"
	}
	return ""
}

func checkStoredBackup(stored *apiv1.StoredBackup) *apiv1.ErrorDetail {
	if stored.GetLocation() == "" || stored.GetTime().CheckValid() != nil || proto.Size(stored) > maxBackupRecord {
		return txn.Refuse("BACKUP_RECORD_INVALID", "stored", "the record of a backup needs a location and a time, and at most 16 KiB")
	}
	return nil
}

// Change applies an admin's request, or records the outcome of a scheduled backup.
func Change(tx txn.Tx, c *logv1.ChangeBackups) *logv1.Result {
	backups := &logv1.Backups{}
	if old := tx.State.Backups(); old != nil {
		backups = proto.CloneOf(old)
	}
	var refusal *apiv1.ErrorDetail
	if outcome := c.GetOutcome(); outcome != nil {
		refusal = recordBackupOutcome(tx, backups, outcome, c.Destination)
	} else {
		refusal = applyBackupRequest(tx, backups, c.GetRequest())
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	tx.State.PutEntry(&logv1.Entry{Key: state.BackupsKey, Revision: tx.Revision, Item: &logv1.Entry_Backups{Backups: backups}})
	return &logv1.Result{}
}

func applyBackupRequest(tx txn.Tx, backups *logv1.Backups, request *apiv1.ChangeBackupsRequest) *apiv1.ErrorDetail {
	if refusal := cmp.Or(access.RequireAdmin(tx.View(), tx.Caller(), "manage backups"), CheckBackupChange(request)); refusal != nil {
		return refusal
	}
	switch change := request.Change.(type) {
	case *apiv1.ChangeBackupsRequest_Stored:
		recordNewestBackup(backups, change.Stored)
		return nil
	case *apiv1.ChangeBackupsRequest_Key:
		if present := backups.Key.GetRecipient(); present != request.Replaces {
			return txn.Refuse("BACKUP_KEY_CHANGED", "key", "the cluster's recovery key is not the one to be replaced (its public half is %q): "+
				"look at it with `muster backup key`, then try again", present)
		}
		backups.Key = change.Key
	case *apiv1.ChangeBackupsRequest_Schedule:
		backups.Schedule = mergeSchedules(backups.Schedule, change.Schedule)
	}
	// The controllers report again under the new key or schedule.
	backups.Outcomes = nil
	backups.ChangeTime = tx.Now()
	return nil
}

// mergeSchedules replaces a destination whole: the S3 options of the old one mean nothing at the new one.
func mergeSchedules(old, change *apiv1.BackupSchedule) *apiv1.BackupSchedule {
	if old == nil {
		return change
	}
	return &apiv1.BackupSchedule{
		Disabled:    cmp.Or(change.Disabled, old.Disabled),
		Destination: cmp.Or(change.Destination, old.Destination),
		IntervalS:   cmp.Or(change.IntervalS, old.IntervalS),
		Keep:        cmp.Or(change.Keep, old.Keep),
		KeepDays:    cmp.Or(change.KeepDays, old.KeepDays),
	}
}

func recordBackupOutcome(tx txn.Tx, backups *logv1.Backups, outcome *apiv1.BackupOutcome, used *apiv1.BackupDestination) *apiv1.ErrorDetail {
	reporter := tx.Caller()
	isOwnPlace := outcome.Controller == "" || outcome.Controller == reporter.Name
	if reporter.Kind != apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER || !isOwnPlace {
		return txn.Refuse("PERMISSION_DENIED", "outcome", "only the controller that writes a scheduled backup reports it")
	}
	none := &apiv1.BackupDestination{}
	if !proto.Equal(cmp.Or(used, none), cmp.Or(backups.Schedule.GetDestination(), none)) {
		return txn.Refuse("BACKUP_DESTINATION_CHANGED", "outcome", "the destination of backups has changed since this one began")
	}
	outcome = proto.CloneOf(outcome)
	if outcome.Last != nil {
		if refusal := checkStoredBackup(outcome.Last); refusal != nil {
			return refusal
		}
		recordNewestBackup(backups, outcome.Last)
	}
	outcomes := []*apiv1.BackupOutcome{outcome}
	for _, old := range backups.Outcomes {
		if old.Controller == outcome.Controller {
			outcome.Last = cmp.Or(outcome.Last, old.Last)
		} else if records.IsControllerName(tx.View(), old.Controller) {
			outcomes = append(outcomes, old)
		}
	}
	slices.SortFunc(outcomes, func(a, b *apiv1.BackupOutcome) int { return cmp.Compare(a.Controller, b.Controller) })
	backups.Outcomes = outcomes
	return nil
}

func recordNewestBackup(backups *logv1.Backups, stored *apiv1.StoredBackup) {
	if backups.Last == nil || !stored.Time.AsTime().Before(backups.Last.Time.AsTime()) {
		backups.Last = stored
	}
}
