package server

import (
	"context"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/mail"
	"github.com/muster-hpc/muster/rpc/server/internal/webhook"
)

// webhookService is apiv1connect.WebhookServiceHandler.
type webhookService struct{ *Server }

// AddWebhook adds a webhook or replaces its settings.
func (s webhookService) AddWebhook(ctx context.Context, request *apiv1.AddWebhookRequest) (*apiv1.AddWebhookResponse, error) {
	if refusal := notify.CheckWebhook(request.Webhook, level.Max); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	if _, err := openEndpoint(request.Webhook); err != nil {
		return nil, err
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	add := &apiv1.AddWebhookRequest{Webhook: request.Webhook, Replace: request.Replace}
	revision, err := s.changeWebhook(ctx, command, &logv1.ChangeWebhook{Change: &logv1.ChangeWebhook_Add{Add: add}})
	if err != nil {
		return nil, err
	}
	return &apiv1.AddWebhookResponse{Revision: revision}, nil
}

// RemoveWebhook removes a webhook and its backlog.
func (s webhookService) RemoveWebhook(ctx context.Context, request *apiv1.RemoveWebhookRequest) (*apiv1.RemoveWebhookResponse, error) {
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	revision, err := s.changeWebhook(ctx, command, &logv1.ChangeWebhook{Change: &logv1.ChangeWebhook_Remove{Remove: request.Name}})
	if err != nil {
		return nil, err
	}
	return &apiv1.RemoveWebhookResponse{Revision: revision}, nil
}

func (s webhookService) changeWebhook(ctx context.Context, command *logv1.Command, change *logv1.ChangeWebhook) (*apiv1.Revision, error) {
	command.Op = &logv1.Command_ChangeWebhook{ChangeWebhook: change}
	result, err := s.core.Commit(ctx, command, false)
	return result.GetRevision(), err
}

// ListWebhooks lists the caller's webhooks, or all for an admin, without their secrets.
func (s webhookService) ListWebhooks(ctx context.Context, request *apiv1.ListWebhooksRequest) (*apiv1.ListWebhooksResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	response := &apiv1.ListWebhooksResponse{Info: s.core.ReadInfo(view)}
	for record := range view.Webhooks() {
		if !notify.MayManageWebhook(view, rpc.PrincipalOf(ctx), record) {
			continue
		}
		settings := proto.CloneOf(record.Webhook)
		settings.Secret, settings.Url = "", webhook.HideCredential(settings)
		response.Webhooks = append(response.Webhooks, &apiv1.WebhookInfo{Webhook: settings, Status: record.Status, Owner: record.Owner})
	}
	return response, nil
}

// TestWebhook posts one test event. A failed delivery is an answer, not an error, so that clients do not retry it.
func (s webhookService) TestWebhook(ctx context.Context, request *apiv1.TestWebhookRequest) (*apiv1.TestWebhookResponse, error) {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	record, caller := view.Webhook(request.Name), rpc.PrincipalOf(ctx)
	if record == nil || !notify.MayManageWebhook(view, caller, record) {
		return nil, rpc.FromDetail(notify.UnknownWebhook(request.Name))
	}
	if refusal := notify.CheckWebhookURL(view, caller, record.Webhook.Url); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	endpoint, err := openEndpoint(record.Webhook)
	if err != nil {
		return nil, err
	}
	defer endpoint.Close()
	message, err := webhook.NewTestMessage(view, record.Webhook)
	if err != nil {
		return nil, err
	}
	response := &apiv1.TestWebhookResponse{EventId: message.ID}
	if err := endpoint.Post(ctx, message); err != nil {
		response.FailureMessage = err.Error()
	}
	return response, nil
}

func openEndpoint(settings *apiv1.Webhook) (*webhook.Endpoint, error) {
	endpoint, err := webhook.NewEndpoint(settings)
	if err != nil {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, "WEBHOOK_INVALID", "webhook "+settings.Name, err.Error())
	}
	return endpoint, nil
}

// DeliverWebhooks delivers events until ctx ends. The leader calls it for the duration of its term.
func (s *Server) DeliverWebhooks(ctx context.Context, term uint64) {
	webhook.Deliver(ctx, leaderInTerm{Replica: s.replica, core: s.core, term: term}, s.log)
}

// leaderInTerm is webhook.Cluster and mail.Cluster.
type leaderInTerm struct {
	Replica
	core *core.Controller
	term uint64
}

func (c leaderInTerm) Acknowledge(ctx context.Context, report *logv1.AcknowledgeWebhook) error {
	_, err := c.core.ApplyInTerm(ctx, c.term, &logv1.Command{Op: &logv1.Command_AcknowledgeWebhook{AcknowledgeWebhook: report}})
	return err
}

// DeliverMail runs the site's mail program for the queued messages until ctx ends. The leader of the term calls it.
func (s *Server) DeliverMail(ctx context.Context, term uint64) {
	mail.Deliver(ctx, leaderInTerm{Replica: s.replica, core: s.core, term: term}, s.log)
}

func (c leaderInTerm) Report(ctx context.Context, report *logv1.ReportMail) error {
	_, err := c.core.ApplyInTerm(ctx, c.term, &logv1.Command{Op: &logv1.Command_ReportMail{ReportMail: report}})
	return err
}
