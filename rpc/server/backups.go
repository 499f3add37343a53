package server

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// maxManualBackups bounds the backups that one controller streams at once. Each takes a CPU and keeps an old view in memory.
const maxManualBackups = 2

// BackupWriter writes a backup archive of a view, in pieces of at most 1 MiB.
type BackupWriter interface {
	WriteBackup(w io.Writer, view *fsm.View, key *apiv1.BackupKey) error
}

// backupService is apiv1connect.BackupServiceHandler.
type backupService struct {
	*Server
	// streams has an element for each backup that is being streamed.
	streams chan struct{}
}

func newBackupService(s *Server) backupService {
	return backupService{Server: s, streams: make(chan struct{}, maxManualBackups)}
}

// CreateBackup streams an archive of a linearizable view.
func (s backupService) CreateBackup(ctx context.Context, request *apiv1.CreateBackupRequest,
	stream apiv1connect.BackupServiceCreateBackupServerStream) error {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return err
	}
	key, err := chooseBackupKey(view, request.Key)
	if err != nil {
		return err
	}
	subject := "controller " + s.self.GetName()
	if s.backups == nil {
		return rpc.Refuse(connect.CodeFailedPrecondition, "BACKUP_UNSUPPORTED", subject, subject+" was built without backups")
	}
	select {
	case s.streams <- struct{}{}:
		defer func() { <-s.streams }()
	default:
		return rpc.Refuse(connect.CodeResourceExhausted, rpc.ReasonBusy, subject,
			fmt.Sprintf("%s is already writing %d backups; try again when one has ended", subject, maxManualBackups))
	}
	s.log.Info("writing a backup", "for", rpc.Caller(rpc.PrincipalOf(ctx)), "recipient", key.Recipient)
	err = s.backups.WriteBackup(backupStream{stream: stream, serving: s.core.Serving}, view, key)
	switch {
	case err == nil:
		return nil
	case s.core.Serving.Err() != nil:
		return s.core.RefuseAsLeaving()
	}
	return rpc.Refuse(connect.CodeFailedPrecondition, "BACKUP_FAILED", subject, fmt.Sprintf("%s could not write the backup: %v", subject, err))
}

func chooseBackupKey(view *fsm.View, given *apiv1.BackupKey) (*apiv1.BackupKey, error) {
	key := cmp.Or(given, view.Backups().GetKey())
	switch {
	case key == nil && view.Level() < level.Backups:
		return nil, rpc.Refuse(connect.CodeFailedPrecondition, "BACKUP_KEY_MISSING", "key", fmt.Sprintf(
			"a cluster at feature level %d stores no recovery key: generate one with `muster backup key generate`, and give it with --key-file",
			view.Level()))
	case key == nil:
		return nil, rpc.Refuse(connect.CodeFailedPrecondition, "BACKUP_KEY_MISSING", "key",
			"the cluster has no recovery key: create one with `muster backup key create`")
	}
	return key, rpc.FromDetail(fsm.CheckBackupKey(key))
}

// backupStream sends each write as one message, until the controller shuts down.
type backupStream struct {
	stream  apiv1connect.BackupServiceCreateBackupServerStream
	serving context.Context
}

func (w backupStream) Write(data []byte) (int, error) {
	if err := w.serving.Err(); err != nil {
		return 0, err
	}
	if err := w.stream.Send(&apiv1.CreateBackupResponse{Data: data}); err != nil {
		return 0, err
	}
	return len(data), nil
}

// GetBackupStatus describes key, schedule and last backups.
func (s backupService) GetBackupStatus(ctx context.Context, request *apiv1.GetBackupStatusRequest) (*apiv1.GetBackupStatusResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	members := s.core.Members(view)
	return &apiv1.GetBackupStatusResponse{
		Recipient: view.Backups().GetKey().GetRecipient(),
		Schedule:  view.BackupSchedule(),
		Last:      view.Backups().GetLast(),
		Outcomes:  backupOutcomes(view, members),
		Alarms:    backupAlarms(view, members, time.Now()),
		Level:     view.Level(),
		ClusterId: view.ClusterID(),
		Info:      s.core.ReadInfo(view),
	}, nil
}

// ChangeBackups changes the key or the schedule, or records a manual backup.
func (s backupService) ChangeBackups(ctx context.Context, request *apiv1.ChangeBackupsRequest) (*apiv1.ChangeBackupsResponse, error) {
	if refusal := fsm.CheckBackupChange(request); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	if view.Level() < level.Backups {
		return nil, rpc.Refuse(connect.CodeFailedPrecondition, "LEVEL_TOO_LOW", "cluster", fmt.Sprintf(
			"a stored recovery key and scheduled backups need feature level %d, and the cluster is at level %d; until the upgrade is finalized, "+
				"use `muster backup key generate` and `muster backup create --key-file`", level.Backups, view.Level()))
	}
	inner := intake.WithoutRequestID(request)
	command.Op = &logv1.Command_ChangeBackups{ChangeBackups: &logv1.ChangeBackups{Change: &logv1.ChangeBackups_Request{Request: inner}}}
	result, err := s.core.Commit(ctx, command, false)
	if err != nil {
		return nil, err
	}
	return &apiv1.ChangeBackupsResponse{Revision: result.Revision}, nil
}

// BackupView returns a linearizable view for a scheduled backup. A quarantined controller has none.
func (s *Server) BackupView(ctx context.Context) (*fsm.View, error) {
	if err := s.core.RefuseIfQuarantined(apiv1connect.BackupServiceCreateBackupProcedure); err != nil {
		return nil, err
	}
	return s.core.View(ctx, nil)
}

// ReportBackup records the outcome of a scheduled backup in the state.
func (s *Server) ReportBackup(ctx context.Context, destination *apiv1.BackupDestination, outcome *apiv1.BackupOutcome) error {
	report := &logv1.ChangeBackups{Change: &logv1.ChangeBackups_Outcome{Outcome: outcome}, Destination: destination}
	_, err := s.core.Commit(ctx, &logv1.Command{Principal: s.core.Principal(), Op: &logv1.Command_ChangeBackups{ChangeBackups: report}}, true)
	return err
}
