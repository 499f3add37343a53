package server

import (
	"cmp"
	"context"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/audit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/requestid"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// auditTimeout outlasts the election that a change of members may cause.
const auditTimeout = 5 * time.Second

// auditedCalls has the action of each procedure whose effect is no command, so that Apply cannot record it.
var auditedCalls = map[string]string{
	apiv1connect.ClusterServiceChangeMemberProcedure:    "change_member",
	apiv1connect.BackupServiceCreateBackupProcedure:     "create_backup",
	apiv1connect.CertificateServiceImportCaKeyProcedure: "import_ca_key",
	apiv1connect.WebhookServiceTestWebhookProcedure:     "test_webhook",
}

// auditCalls is an interceptor that records the calls in auditedCalls once their result is known.
func (s *Server) auditCalls(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		action, isAudited := auditedCalls[spec.Procedure]
		if !isAudited {
			return next(ctx, spec, stream)
		}
		captured := &capturingStream{ServerStream: stream}
		err := next(ctx, spec, captured)
		caller := rpc.PrincipalOf(ctx)
		if s.replica.View().Bootstrapped() && deservesRecord(caller, captured.request, err) {
			s.commitAuditRecord(ctx, audit.DescribeCall(caller, action, captured.request, failureReason(err)))
		}
		return err
	}
}

// capturingStream remembers the request.
type capturingStream struct {
	connect.ServerStream
	request proto.Message
}

func (s *capturingStream) Receive(request any) error {
	err := s.ServerStream.Receive(request)
	if err == nil {
		s.request, _ = request.(proto.Message)
	}
	return err
}

// deservesRecord leaves out what Apply records, and failures that are retried until the call succeeds.
func deservesRecord(caller *apiv1.Principal, request proto.Message, err error) bool {
	change, _ := request.(*apiv1.ChangeMemberRequest)
	if request == nil || change.GetRaiseLevel() != 0 || change.GetDryRun() {
		return false
	}
	if err == nil {
		return true
	}
	isJoining := caller.Kind == apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER
	return !isJoining && !errdetail.HadNoEffect(errdetail.Reason(err)) && errdetail.Reason(err) != rpc.ReasonBusy
}

func failureReason(err error) string {
	if err == nil {
		return ""
	}
	return cmp.Or(errdetail.Reason(err), strings.ToUpper(connect.CodeOf(rpc.Local(err)).String()))
}

// commitAuditRecord goes on if the caller has left. A record that cannot be committed is written to the controller's log instead.
func (s *Server) commitAuditRecord(ctx context.Context, record *logv1.RecordAudit) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
	defer cancel()
	if err := s.proposeAuditRecord(ctx, record); err != nil {
		s.log.ErrorContext(ctx, "an audit record may not have been committed", "caller", rpc.Caller(record.Caller),
			"credential", rpc.DescribeCredential(record.Caller), "action", record.Action, "request", record.Message,
			"reason", record.Reason, "error", errdetail.Sentence(err))
	}
}

func (s *Server) proposeAuditRecord(ctx context.Context, record *logv1.RecordAudit) error {
	command, err := intake.Stamp(ctx, requestid.New(), record)
	if err != nil {
		return err
	}
	command.Principal, command.Op = s.core.Principal(), &logv1.Command_RecordAudit{RecordAudit: record}
	_, err = s.core.Commit(ctx, command, false)
	return err
}
