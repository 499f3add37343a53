package clusterfile

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Apply makes a cluster match the file without removing anything.
func (f *File) Apply(ctx context.Context, service apiv1connect.ConfigurationServiceClient) error {
	cluster, err := service.GetConfiguration(ctx, &apiv1.GetConfigurationRequest{})
	if err != nil {
		return err
	}
	plan, err := f.Plan(cluster, false)
	if err != nil || len(plan.Changes) == 0 {
		return err
	}
	_, err = plan.Send(ctx, service, false)
	return err
}

// Send has the controllers make the change, or with dryRun only check it. A refusal names the file's line.
func (p *Plan) Send(ctx context.Context, service apiv1connect.ConfigurationServiceClient, dryRun bool) (*apiv1.ApplyConfigurationResponse, error) {
	request := p.Request()
	request.RequestId, request.DryRun = client.NewRequestID(), dryRun
	response, err := service.ApplyConfiguration(ctx, request)
	if err != nil {
		return nil, p.file.LocateError(err)
	}
	return response, nil
}

// LocateError adds the file's line to a refusal of the file's contents, and returns other errors as they are.
func (f *File) LocateError(err error) error {
	switch detail := errdetail.Of(err); detail.GetReason() {
	case "CONFIGURATION_INVALID", "ACCOUNTS_INVALID", "ACCOUNT_IN_USE":
		return fmt.Errorf("%s [%s]", f.Locate(detail), detail.Reason)
	default:
		return err
	}
}

// CheckVersion refuses a file whose sections have been changed in the cluster since version. A nil version passes.
func (f *File) CheckVersion(cluster *apiv1.GetConfigurationResponse, version *apiv1.Revision) error {
	if version == nil {
		return nil
	}
	current := VersionOf(cluster)
	if records.CompareRevisions(version, current) > 0 {
		return fmt.Errorf("%s is based on version %s, which is ahead of the cluster: the file is from another cluster, or from before a restore; use --force to apply it",
			f.document.Name, clusterconfig.FormatRevision(version))
	}
	configurationChanged := f.hasConfiguration() && records.CompareRevisions(cluster.ConfigurationRevision, version) > 0
	accountsChanged := f.HasAccounts() && records.CompareRevisions(cluster.AccountsRevision, version) > 0
	if !configurationChanged && !accountsChanged {
		return nil
	}
	return fmt.Errorf("%s is stale: it is based on version %s, and the cluster is at %s. Changes since:\n%s\n"+
		"Nothing was applied. Merge these changes into the file and set its version to %s, or use --force to override them",
		f.document.Name, clusterconfig.FormatRevision(version), clusterconfig.FormatRevision(current),
		"  "+strings.Join(clusterconfig.DescribeChanges(cluster.History, version), "\n  "), clusterconfig.FormatRevision(current))
}

// ExpectedRevision returns the revision that a versioned file may replace as a whole. A stale file passes if it changes nothing.
func (f *File) ExpectedRevision(cluster *apiv1.GetConfigurationResponse) (*apiv1.Revision, error) {
	wanted := contentOf(&apiv1.GetConfigurationResponse{Configuration: configurationOf(f.content)})
	current := contentOf(&apiv1.GetConfigurationResponse{Configuration: cluster.Configuration})
	if proto.Equal(wanted, current) {
		return cluster.ConfigurationRevision, nil
	}
	return cluster.ConfigurationRevision, f.CheckVersion(cluster, f.Version)
}
