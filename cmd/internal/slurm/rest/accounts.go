package rest

import (
	"cmp"
	"context"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/rest/accountdoc"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// detailSwitches ask for what is always included, or for deleted records and wckeys, of which there are none.
var detailSwitches = []string{"with_assocs", "with_coords", "with_deleted", "with_wckeys", "WithAssociations", "WithCoordinators", "DELETED"}

func listQos(ctx context.Context, c *call) *failure {
	return c.listRecords(ctx, "qos", []string{"name"}, func(tree *accountdoc.Tree) []document.Object { return tree.Qos(c.selection("name")) })
}

func listAccounts(ctx context.Context, c *call) *failure {
	return c.listRecords(ctx, "accounts", nil, func(tree *accountdoc.Tree) []document.Object { return tree.Accounts(c.selection("name")) })
}

func listUsers(ctx context.Context, c *call) *failure {
	return c.listRecords(ctx, "users", nil, func(tree *accountdoc.Tree) []document.Object { return tree.Users(c.selection("name")) })
}

func listAssociations(ctx context.Context, c *call) *failure {
	return c.listRecords(ctx, "associations", []string{"account", "cluster", "user"}, func(tree *accountdoc.Tree) []document.Object {
		if !session.NamesCluster(c.parameter("cluster"), c.caller.ClusterName) {
			return nil
		}
		return tree.Associations(c.selection("account"), c.selection("user"))
	})
}

// listRecords answers with what list takes from the cluster's accounts. An unknown filter is refused, because ignoring it would
// widen the result.
func (c *call) listRecords(ctx context.Context, member string, filters []string, list func(*accountdoc.Tree) []document.Object) *failure {
	if others := c.otherParameters(slices.Concat(filters, detailSwitches)...); len(others) > 0 {
		return invalidQuery(others[0], "this filter is unknown or not supported; leave it out")
	}
	stored, err := c.cluster.Accounts().ListAccounts(ctx, &apiv1.ListAccountsRequest{})
	if err != nil {
		return failureOf(err, member)
	}
	records := list(accountdoc.NewTree(c.caller.ClusterName, stored))
	if len(records) == 0 {
		records = []document.Object{}
		c.reply.warn(member, "the query found nothing")
	}
	c.reply.body = document.Object{{Key: member, Value: records}}
	return nil
}

// selection returns the names that the path or a query parameter gives.
func (c *call) selection(parameter string) accountdoc.Selection {
	return value.Items(cmp.Or(c.request.PathValue(parameter), c.parameter(parameter)))
}
