package server

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/backups"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/mail"
	"github.com/muster-hpc/muster/rpc/server/internal/webhook"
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
	if key == nil {
		return nil, rpc.Refuse(connect.CodeFailedPrecondition, "BACKUP_KEY_MISSING", "key",
			"the cluster has no recovery key: create one with `muster backup key create`")
	}
	return key, rpc.FromDetail(backups.CheckBackupKey(key))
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
		Alarms:    backupAlarms(view, members, clustertime.Now()),
		Level:     view.Level(),
		ClusterId: view.ClusterID(),
		Info:      s.core.ReadInfo(view),
	}, nil
}

// ChangeBackups changes the key or the schedule, or records a manual backup.
func (s backupService) ChangeBackups(ctx context.Context, request *apiv1.ChangeBackupsRequest) (*apiv1.ChangeBackupsResponse, error) {
	if refusal := backups.CheckBackupChange(request); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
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

// backupGrace is how late a scheduled backup may be: the largest state, a slow upload and an election fit in it.
const backupGrace = 10 * time.Minute

// backupOutcomes returns an outcome, possibly empty, for every place that should be getting scheduled backups.
func backupOutcomes(view *fsm.View, members []*apiv1.Member) []*apiv1.BackupOutcome {
	backups := view.Backups()
	if backups.GetKey() == nil || backups.Schedule.GetDisabled() {
		return nil
	}
	outcomeOf := func(controller string) *apiv1.BackupOutcome {
		for _, outcome := range backups.Outcomes {
			if outcome.Controller == controller {
				return outcome
			}
		}
		return &apiv1.BackupOutcome{Controller: controller}
	}
	if strings.HasPrefix(backups.Schedule.GetDestination().GetLocation(), "s3://") {
		return []*apiv1.BackupOutcome{outcomeOf("")}
	}
	var outcomes []*apiv1.BackupOutcome
	for _, member := range members {
		if member.Name != "" {
			outcomes = append(outcomes, outcomeOf(member.Name))
		}
	}
	return outcomes
}

// backupAlarms names the places at which scheduled backups fail or are overdue. Overdue needs no report, so it also covers a
// controller that hangs or is down. A backup that predates the CA is an alarm even while the schedule is off.
func backupAlarms(view *fsm.View, members []*apiv1.Member, now time.Time) []string {
	schedule := view.BackupSchedule()
	allowedAge := time.Duration(schedule.GetIntervalS())*time.Second + backupGrace
	var alarms []string
	for _, outcome := range backupOutcomes(view, members) {
		place := "on controller " + outcome.Controller
		if outcome.Controller == "" {
			place = "to " + schedule.Destination.Location
		}
		since := view.Backups().ChangeTime.AsTime()
		if outcome.Last != nil {
			since = outcome.Last.Time.AsTime()
		}
		switch age := now.Sub(since); {
		case outcome.FailureMessage != "":
			alarms = append(alarms, fmt.Sprintf("scheduled backups %s are failing: %s", place, outcome.FailureMessage))
		case age > allowedAge:
			alarms = append(alarms, fmt.Sprintf("the scheduled backup %s is overdue: none for %s; see `muster backup schedule`",
				place, age.Round(time.Minute)))
		}
	}
	rotation, last := identity.Rotation(view), view.Backups().GetLast()
	if identity.NewCASigns(rotation) && last != nil && last.Time.AsTime().Before(rotation.PhaseTime.AsTime()) {
		alarms = append(alarms, "the last backup is older than the rotation of the CA, and hosts refuse the old CA: run `muster backup create FILE`")
	}
	return alarms
}

// addStorageAlarms adds the alarms about backups, full disks, webhooks and mail to those of the scheduler, where every client prints them.
func addStorageAlarms(response *apiv1.GetClusterResponse, view *fsm.View) {
	if response.Scheduler == nil {
		return
	}
	alarms := backupAlarms(view, response.Members, clustertime.Now())
	for _, member := range response.Members {
		if slices.Contains(member.Troubles, diskFull) {
			alarms = append(alarms, fmt.Sprintf("the disk of controller %s is full: free space in its data directory's file system", member.Name))
		}
	}
	response.Scheduler.Alarms = slices.Concat(response.Scheduler.Alarms, alarms, webhook.Alarms(view, clustertime.Now()), mail.Alarms(view, clustertime.Now()))
}
