package server

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/priority"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// maxPriorities keeps one answer about all waiting jobs under 20 MB.
const maxPriorities = 100_000

// accountService is apiv1connect.AccountServiceHandler.
type accountService struct{ *Server }

// ListAccounts lists accounts, users and qualities of service. The root account is among them as soon as anything was changed.
func (s accountService) ListAccounts(ctx context.Context, request *apiv1.ListAccountsRequest) (*apiv1.ListAccountsResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	response := &apiv1.ListAccountsResponse{Changed: clusterconfig.AccountsChanged(view), Info: s.core.ReadInfo(view)}
	if request.OnlyUser != "" {
		if user := view.Entry(state.EntryUser.Key(request.OnlyUser)).GetUser(); user != nil {
			response.Users = append(response.Users, user)
		}
		return response, nil
	}
	response.Accounts, response.Users, response.Qos = accountEntries(view)
	return response, nil
}

func accountEntries(view *state.View) (accounts []*apiv1.Account, users []*apiv1.User, qos []*apiv1.Qos) {
	for entry := range view.Entries(state.EntryAccount) {
		accounts = append(accounts, entry.GetAccount())
	}
	for entry := range view.Entries(state.EntryUser) {
		users = append(users, entry.GetUser())
	}
	for entry := range view.Entries(state.EntryQos) {
		qos = append(qos, entry.GetQos())
	}
	return accounts, users, qos
}

// ChangeAccounts changes them. Apply checks everything.
func (s accountService) ChangeAccounts(ctx context.Context, request *apiv1.ChangeAccountsRequest) (*apiv1.ChangeAccountsResponse, error) {
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	change := proto.CloneOf(intake.WithoutRequestID(request))
	kept := keepNewerFields(ctx, view, nil, change)
	command.Op = &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: change}}
	result, err := s.core.Commit(ctx, command, false)
	if err != nil {
		return nil, err
	}
	response := &apiv1.ChangeAccountsResponse{Revision: result.Revision, Warnings: kept}
	warnings := clusterconfig.CheckUnenforcedLimits(s.replica.View().Settings(), request.Accounts, request.Qos)
	for _, warning := range warnings[:min(len(warnings), maxConfigurationWarnings)] {
		response.Warnings = append(response.Warnings, warning.Sentence)
	}
	response.Warnings = append(response.Warnings, s.warnOfStrandedAt(ctx, view, result.Revision)...)
	return response, nil
}

// ListShares says who used how much of a share.
func (s accountService) ListShares(ctx context.Context, request *apiv1.ListSharesRequest) (*apiv1.ListSharesResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	response := &apiv1.ListSharesResponse{Info: s.core.ReadInfo(view)}
	for _, share := range priority.SharesAt(view, view.StateTime().Unix()).List() {
		if len(request.Users) > 0 && share.User != "" && !slices.Contains(request.Users, share.User) {
			continue
		}
		below := len(request.Accounts) == 0
		for account := range view.Sums().Above(share.Account) {
			below = below || slices.Contains(request.Accounts, account)
		}
		if below {
			response.Shares = append(response.Shares, share)
		}
	}
	if request.Limits {
		response.Limits = limitUses(view, response.Shares)
	}
	return response, nil
}

// ListPriorities says what the priorities of waiting jobs are made of: a line for each partition to which a job may go.
func (s accountService) ListPriorities(ctx context.Context, request *apiv1.ListPrioritiesRequest) (*apiv1.ListPrioritiesResponse, error) {
	if err := intake.CheckCount("job ids", len(request.JobIds), intake.MaxIDsPerCommand); err != nil {
		return nil, err
	}
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	response := &apiv1.ListPrioritiesResponse{Info: s.core.ReadInfo(view)}
	scale := priority.ScaleAt(view, nil, view.StateTime().Unix())
	viewer := jobview.ViewerOf(ctx, view)
	add := func(j *apiv1.Job) {
		if !viewer.Sees(j) {
			return
		}
		for _, partition := range priority.Partitions(j) {
			response.Jobs = append(response.Jobs, scale.Factors(j, partition))
		}
	}
	if len(request.JobIds) == 0 {
		for j := range view.PendingJobs() {
			if len(response.Jobs) >= maxPriorities {
				break
			}
			add(j)
		}
	}
	for _, id := range request.JobIds {
		if j := view.Job(id); j.GetStatus().GetState() == apiv1.JobState_JOB_STATE_PENDING {
			add(j)
		}
	}
	slices.SortStableFunc(response.Jobs, func(a, b *apiv1.PriorityFactors) int {
		return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.JobId, b.JobId))
	})
	return response, nil
}
