package state

import (
	"fmt"
	"iter"
	"strconv"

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

// MailQueueKey is the key of the record that counts the waiting messages.
func MailQueueKey() string { return EntryMailQueue.Key("cluster") }

// MailQueue returns the counts of waiting and lost messages; nil if there never was a message.
func (v *View) MailQueue() *logv1.MailQueue { return v.Entry(MailQueueKey()).GetMailQueue() }

func mailPrefix(uid uint32) string { return EntryMail.Key(fmt.Sprintf("%08x/", uid)) }

// MailKey returns the key of a message about one of a user's jobs.
func MailKey(uid uint32, sequence uint64) string {
	return fmt.Sprintf("%s%016x", mailPrefix(uid), sequence)
}

// OldestMail returns the entry of the oldest waiting message about a user's jobs; nil if there is none.
func (v *View) OldestMail(uid uint32) *logv1.Entry {
	for entry := range v.UserMail(uid) {
		return entry
	}
	return nil
}

// ArrayMailKey returns the key of the summary of an array.
func ArrayMailKey(array uint32) string {
	return EntryArrayMail.Key(strconv.FormatUint(uint64(array), 10))
}

// MailTimerKey returns the key of a running job's mail timer.
func MailTimerKey(job uint32) string { return EntryMailTimer.Key(strconv.FormatUint(uint64(job), 10)) }

// RecoveryTotalsKey returns the key of a failure class's entry of kind EntryRecoveries.
func RecoveryTotalsKey(class apiv1.FailureClass) string {
	return EntryRecoveries.Key(strconv.Itoa(int(class)))
}

// RecoveryTotals returns the failures and recoveries of a class; nil if none was counted.
func (v *View) RecoveryTotals(class apiv1.FailureClass) *logv1.RecoveryTotals {
	return v.Entry(RecoveryTotalsKey(class)).GetRecoveryTotals()
}

// Webhook returns a webhook's record, which includes its secret; nil if there is no such webhook.
func (v *View) Webhook(name string) *logv1.WebhookRecord {
	return v.Entry(EntryWebhook.Key(name)).GetWebhook()
}

// Webhooks yields the records of all webhooks, by name.
func (v *View) Webhooks() iter.Seq[*logv1.WebhookRecord] {
	return func(yield func(*logv1.WebhookRecord) bool) {
		for entry := range v.Entries(EntryWebhook) {
			if !yield(entry.GetWebhook()) {
				return
			}
		}
	}
}

// WebhookEventKey returns the key of an event in a webhook's backlog.
func WebhookEventKey(name string, sequence uint64) string {
	return EntryWebhookEvent.Key(fmt.Sprintf("%s/%016x", name, sequence))
}

// WebhookEvent returns an event of a webhook's backlog; nil if it has been delivered or has not happened yet. Webhooks share
// their events, so the event has no sequence number of its own.
func (v *View) WebhookEvent(name string, sequence uint64) *apiv1.WebhookEvent {
	return v.Entry(WebhookEventKey(name, sequence)).GetWebhookEvent()
}
