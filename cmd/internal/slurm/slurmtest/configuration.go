package slurmtest

import "github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"

// Configuration implements session.Cluster. The fake cluster does not serve it.
func (c *Cluster) Configuration() apiv1connect.ConfigurationServiceClient {
	return apiv1connect.NewConfigurationServiceClient(c.connect())
}
