package backups

import (
	"context"
	"slices"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/backup"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// caVerdict says whether a backup's CA is one that its cluster trusts now.
type caVerdict string

const (
	caCurrent  caVerdict = "current"
	caReplaced caVerdict = "replaced"
	// caNotCompared is the verdict if the backup's cluster does not answer the caller.
	caNotCompared caVerdict = "not compared"
)

// compareCA asks the cluster, briefly: a backup must be verifiable when the cluster is lost.
func compareCA(ctx context.Context, a *cli.App, header backup.Header) caVerdict {
	ctx, cancel := context.WithTimeout(ctx, destinationTimeout)
	defer cancel()
	var authorities []*apiv1.TrustedCa
	err := a.WithClient(ctx, func(api *client.Client) error {
		status, err := api.Backups().GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{})
		if err != nil || status.ClusterId != header.ClusterID {
			return err
		}
		certificates, err := api.Certificates().GetCertificates(ctx, &apiv1.GetCertificatesRequest{})
		authorities = certificates.GetAuthorities()
		return err
	})
	switch {
	case err != nil || len(authorities) == 0 || header.CAPin == "":
		return caNotCompared
	case slices.ContainsFunc(authorities, func(ca *apiv1.TrustedCa) bool { return ca.Pin == header.CAPin }):
		return caCurrent
	}
	return caReplaced
}
