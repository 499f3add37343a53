package fsm

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func backupRecipient(letter string) string { return "age1" + strings.Repeat(letter, 58) }

func backupRequest(request *apiv1.ChangeBackupsRequest) *logv1.ChangeBackups {
	return &logv1.ChangeBackups{Change: &logv1.ChangeBackups_Request{Request: request}}
}

func backupKeyChange(recipient, replaces string) *logv1.ChangeBackups {
	key := &apiv1.BackupKey{Recipient: recipient, AuthenticationKey: make([]byte, 32)}
	return backupRequest(&apiv1.ChangeBackupsRequest{Change: &apiv1.ChangeBackupsRequest_Key{Key: key}, Replaces: replaces})
}

func backupScheduleChange(schedule *apiv1.BackupSchedule) *logv1.ChangeBackups {
	return backupRequest(&apiv1.ChangeBackupsRequest{Change: &apiv1.ChangeBackupsRequest_Schedule{Schedule: schedule}})
}

func backupReport(outcome *apiv1.BackupOutcome) *logv1.ChangeBackups {
	return &logv1.ChangeBackups{Change: &logv1.ChangeBackups_Outcome{Outcome: outcome}}
}

func (r *rig) expectBackupRefusal(who *apiv1.Principal, change *logv1.ChangeBackups, reason string) {
	r.t.Helper()
	before := r.check().Backups()
	if refusal := r.do(who, change).Refusal; refusal.GetReason() != reason {
		r.t.Errorf("%v: got %v, want %s", change, refusal, reason)
	}
	if after := r.check().Backups(); !proto.Equal(before, after) {
		r.t.Errorf("%v was refused but left %v", change, after)
	}
}

func TestBackupKeyNeedsLevel8AnAdminAndTheKeyItReplaces(t *testing.T) {
	first, second := backupRecipient("q"), backupRecipient("p")
	old := newRig(t)
	old.bootAt(7)
	old.expectBackupRefusal(root, backupKeyChange(first, ""), "LEVEL_TOO_LOW")

	r := newRig(t)
	r.boot()
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{
		Users: []*apiv1.User{{Name: bob.Name, AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}},
	}})
	for _, who := range []*apiv1.Principal{alice, bob, agentOf("n1")} {
		r.expectBackupRefusal(who, backupKeyChange(first, ""), "PERMISSION_DENIED")
	}
	r.expectBackupRefusal(root, backupKeyChange("AGE-SECRET-KEY-1", ""), "BACKUP_KEY_INVALID")
	r.must(root, backupKeyChange(first, ""))
	r.expectBackupRefusal(root, backupKeyChange(second, ""), "BACKUP_KEY_CHANGED")
	r.must(root, backupKeyChange(second, first))

	restored := New()
	if err := restored.Restore(bytes.NewReader(snapshotOf(t, r.check()))); err != nil {
		t.Fatal(err)
	}
	if got := restored.Publish().Backups().GetKey().GetRecipient(); got != second {
		t.Errorf("after a snapshot the key is %q", got)
	}
}

func TestBackupScheduleChangesOnlyWhatIsSet(t *testing.T) {
	r := newRig(t)
	r.boot()
	s3 := &apiv1.BackupDestination{Location: "s3://bucket/prefix", S3Region: "eu"}
	directory := &apiv1.BackupDestination{Location: "/backups"}
	r.must(root, backupScheduleChange(&apiv1.BackupSchedule{Destination: s3, KeepDays: proto.Uint32(0)}))
	r.must(root, backupScheduleChange(&apiv1.BackupSchedule{IntervalS: proto.Uint32(60)}))
	r.must(root, backupScheduleChange(&apiv1.BackupSchedule{Destination: directory}))
	r.must(root, &logv1.Configure{Configuration: testConfiguration()})
	want := &apiv1.BackupSchedule{
		Disabled: proto.Bool(false), Destination: directory, IntervalS: proto.Uint32(60), Keep: proto.Uint32(24), KeepDays: proto.Uint32(0),
	}
	if got := r.check().BackupSchedule(); !proto.Equal(got, want) {
		t.Errorf("the schedule is %v, want %v", got, want)
	}
	for _, invalid := range []*apiv1.BackupSchedule{
		{IntervalS: proto.Uint32(0)},
		{Keep: proto.Uint32(0)},
		{KeepDays: proto.Uint32(1001)},
		{Destination: &apiv1.BackupDestination{Location: "relative"}},
		{Destination: &apiv1.BackupDestination{Location: "/backups", S3Region: "eu"}},
		{Destination: &apiv1.BackupDestination{Location: "s3://me:secret@bucket"}},
		{Destination: &apiv1.BackupDestination{Location: "s3://bucket", S3Endpoint: "https://me:secret@server"}},
		{Destination: &apiv1.BackupDestination{Location: "s3://bucket", S3CredentialsFile: "secret"}},
	} {
		r.expectBackupRefusal(root, backupScheduleChange(invalid), "BACKUP_SCHEDULE_INVALID")
	}
}

func TestFailedBackupLeavesTheLastGoodOneOnRecord(t *testing.T) {
	r := newRig(t)
	r.boot()
	stored := &apiv1.StoredBackup{Location: "/backups/a", Host: "c1", Time: r.stamp()}
	r.must(member, backupReport(&apiv1.BackupOutcome{Controller: "c1", Last: stored}))
	r.must(member, backupReport(&apiv1.BackupOutcome{Controller: "c1", FailureMessage: "the disk is full"}))
	backups := r.check().Backups()
	want := &apiv1.BackupOutcome{Controller: "c1", Last: stored, FailureMessage: "the disk is full"}
	if len(backups.Outcomes) != 1 || !proto.Equal(backups.Outcomes[0], want) || !proto.Equal(backups.Last, stored) {
		t.Errorf("the record is %v", backups)
	}
	r.expectBackupRefusal(root, backupReport(&apiv1.BackupOutcome{}), "PERMISSION_DENIED")
	r.expectBackupRefusal(member, backupReport(&apiv1.BackupOutcome{Controller: "c2"}), "PERMISSION_DENIED")
	r.must(root, backupScheduleChange(&apiv1.BackupSchedule{Destination: &apiv1.BackupDestination{Location: "/elsewhere"}}))
	r.expectBackupRefusal(member, backupReport(want), "BACKUP_DESTINATION_CHANGED")
}
