package server

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestOperatorsKeepAccountsAndEverybodySeesTheOrder(t *testing.T) {
	c := newCluster(t, 2)
	alice, root := c.user(1000, "alice"), c.user(0, "root")
	change := func(by *client.Client, r *apiv1.ChangeAccountsRequest) error {
		r.RequestId = client.NewRequestID()
		_, err := by.Accounts().ChangeAccounts(t.Context(), r)
		return err
	}
	const user = "alice"
	submitOne(t, alice, "first")
	lab := &apiv1.Account{Name: "lab", Users: []*apiv1.Membership{{User: user}}}
	if err := change(alice, &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{lab}}); errdetail.Reason(err) != "PERMISSION_DENIED" {
		t.Errorf("a user changes accounts: %v", err)
	}
	if err := change(root, &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{lab}, Users: []*apiv1.User{{Name: user, AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}}}); err != nil {
		t.Fatal(err)
	}
	if err := change(alice, &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{{Name: "bio"}}}); err != nil {
		t.Errorf("an operator by admin level may not change accounts: %v", err)
	}
	cluster, err := root.Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	config := cluster.Configuration
	config.Settings = &apiv1.Settings{Priority: &apiv1.PrioritySettings{FairShareWeight: 500}}
	if _, err := alice.Cluster().Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: config}); errdetail.Reason(err) != rpc.ReasonNotAllowed {
		t.Errorf("an operator who is no admin configures: %v", err)
	}
	if _, err := root.Cluster().Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: config}); err != nil {
		t.Fatal(err)
	}
	second := submitOne(t, alice, "second") // in the account that the user is in now
	list, err := alice.Accounts().ListPriorities(t.Context(), &apiv1.ListPrioritiesRequest{})
	if err != nil || len(list.Jobs) != 2 || list.Jobs[0].JobId != second || list.Jobs[0].FairShare != 500 || list.Jobs[1].FairShare != 0 {
		t.Fatalf("%v, %v", list, err)
	}
	job, err := alice.Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: second})
	if err != nil || job.Job.Status.Priority != list.Jobs[0].Priority {
		t.Errorf("shown with priority %d: %v", job.GetJob().GetStatus().GetPriority(), err)
	}
	shares, err := alice.Accounts().ListShares(t.Context(), &apiv1.ListSharesRequest{Accounts: []string{"lab"}})
	if err != nil || len(shares.Shares) != 2 || shares.Shares[1].User != user {
		t.Errorf("%v, %v", shares, err)
	}
	accounts, err := alice.Accounts().ListAccounts(t.Context(), &apiv1.ListAccountsRequest{})
	if err != nil || len(accounts.Accounts) != 3 || accounts.Changed == nil {
		t.Errorf("%v, %v", accounts, err)
	}
}
