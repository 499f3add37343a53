package server

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

var testBackupKey = &apiv1.BackupKey{Recipient: "age1" + strings.Repeat("q", 58), AuthenticationKey: []byte(strings.Repeat("secret!!", 4))}

// jobCountWriter writes "jobs: ", waits until it may go on, and writes the number of jobs in the view.
type jobCountWriter struct{ proceed chan struct{} }

func (w jobCountWriter) WriteBackup(out io.Writer, view *fsm.View, _ *apiv1.BackupKey) error {
	_, err := io.WriteString(out, "jobs: ")
	<-w.proceed
	_, countErr := fmt.Fprint(out, view.JobCount())
	return errors.Join(err, countErr)
}

func changeBackups(t *testing.T, admin *client.Client, request *apiv1.ChangeBackupsRequest) error {
	request.RequestId = client.NewRequestID()
	_, err := admin.Backups().ChangeBackups(t.Context(), request)
	return err
}

func TestBackupHasEverythingAcknowledgedAndDelaysNoWrite(t *testing.T) {
	c := newCluster(t, 3)
	c.join("n1")
	follower := c.members[1]
	writer := jobCountWriter{proceed: make(chan struct{})}
	follower.server.backups = writer
	alice := c.user(1000, "alice", c.members[0])
	follower.lag(true)
	submitOne(t, alice, "before")

	reads := c.members[0].readIndex.Load()
	go func() { // the follower catches up only after it has asked the leader how far
		for c.members[0].readIndex.Load() == reads && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
		follower.lag(false)
	}()
	content, err := c.user(0, "root", follower).StreamBackup(t.Context(), testBackupKey)
	if err == nil {
		defer content.Close()
		_, err = io.ReadFull(content, make([]byte, len("jobs: ")))
	}
	if err == nil {
		submitOne(t, alice, "during")
	}
	close(writer.proceed)
	if err != nil {
		t.Fatal(err)
	}
	if count, err := io.ReadAll(content); string(count) != "1" || err != nil {
		t.Errorf("the backup has %s jobs (%v), want the 1 from before it", count, err)
	}
}

func TestOnlyAdminsGetBackupsAndNobodyGetsTheAuthenticationKey(t *testing.T) {
	c := newCluster(t, 1)
	admin := c.user(0, "root")
	if err := changeBackups(t, admin, &apiv1.ChangeBackupsRequest{Change: &apiv1.ChangeBackupsRequest_Key{Key: testBackupKey}}); err != nil {
		t.Fatal(err)
	}
	status, err := admin.Backups().GetBackupStatus(t.Context(), &apiv1.GetBackupStatusRequest{})
	if err != nil || status.Recipient != testBackupKey.Recipient || strings.Contains(status.String(), "secret!!") {
		t.Errorf("the status is %v, %v", status, err)
	}
	for _, caller := range []*client.Client{c.user(1000, "alice"), c.agentOf("n1")} {
		content, err := caller.StreamBackup(t.Context(), testBackupKey)
		if err == nil {
			_, err = io.ReadAll(content)
		}
		if errdetail.Reason(err) != rpc.ReasonNotAllowed {
			t.Errorf("a backup for a caller who is no admin: %v", err)
		}
	}
}

func TestCredentialsInADestinationNeverEnterTheLog(t *testing.T) {
	c := newCluster(t, 1)
	schedule := &apiv1.BackupSchedule{Destination: &apiv1.BackupDestination{Location: "s3://bucket", S3Endpoint: "https://me:hunter2@server"}}
	err := changeBackups(t, c.user(0, "root"), &apiv1.ChangeBackupsRequest{Change: &apiv1.ChangeBackupsRequest_Schedule{Schedule: schedule}})
	if err == nil || strings.Contains(err.Error(), "hunter2") || c.members[0].proposals.Load() != 1 { // the one is the bootstrap
		t.Errorf("got %v after %d proposals", err, c.members[0].proposals.Load())
	}
}

func TestFailingAndOverdueBackupsAndFullDisksRaiseAlarms(t *testing.T) {
	c := newCluster(t, 3)
	admin := c.user(0, "root")
	leader := c.members[0]
	expect := func(after time.Duration, want ...string) {
		t.Helper()
		view := leader.View()
		alarms := backupAlarms(view, leader.server.core.Members(view), time.Now().Add(after))
		if !slices.EqualFunc(alarms, want, strings.Contains) {
			t.Errorf("after %v the alarms are %q, want %q", after, alarms, want)
		}
	}
	expect(1000 * time.Hour)

	stored := &apiv1.StoredBackup{Location: "/backups/a", Time: timestamppb.Now()}
	err := errors.Join(
		changeBackups(t, admin, &apiv1.ChangeBackupsRequest{Change: &apiv1.ChangeBackupsRequest_Key{Key: testBackupKey}}),
		c.members[0].server.ReportBackup(t.Context(), nil, &apiv1.BackupOutcome{Controller: "c1", Last: stored}),
		c.members[1].server.ReportBackup(t.Context(), nil, &apiv1.BackupOutcome{Controller: "c2", FailureMessage: "no space"}))
	if err != nil {
		t.Fatal(err)
	}
	expect(time.Hour, "on controller c2 are failing: no space")
	expect(2*time.Hour, "on controller c1 is overdue", "c2 are failing", "on controller c3 is overdue")

	leader.full.Store(true)
	cluster, err := admin.Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	want := []string{"c2 are failing", "the disk of controller c1 is full"}
	if alarms := cluster.GetScheduler().GetAlarms(); !slices.EqualFunc(alarms, want, strings.Contains) {
		t.Errorf("the cluster's alarms are %q (%v), want %q", alarms, err, want)
	}
	leader.full.Store(false)

	off := &apiv1.BackupSchedule{Disabled: proto.Bool(true)}
	if err := changeBackups(t, admin, &apiv1.ChangeBackupsRequest{Change: &apiv1.ChangeBackupsRequest_Schedule{Schedule: off}}); err != nil {
		t.Fatal(err)
	}
	expect(1000 * time.Hour)
}
