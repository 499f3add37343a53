package main

import (
	"context"
	"slices"

	"github.com/muster-hpc/muster/node/serve"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// hostWithOperators is a host that is also a serve.OperatorDirectory and a serve.AgentCaller.
type hostWithOperators struct {
	host
	serve.AgentCaller
	controllers *client.Client
}

func (h hostWithOperators) IsOperator(ctx context.Context, user string) (bool, error) {
	answer, err := h.controllers.Accounts().ListAccounts(ctx, &apiv1.ListAccountsRequest{OnlyUser: user})
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(answer.Users, func(u *apiv1.User) bool {
		return u.Name == user && u.AdminLevel == apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR
	}), nil
}
