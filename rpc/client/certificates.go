package client

import (
	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// Certificates returns the service of hosts' certificates and the CA; calls go to the leader where it is known.
func (c *Client) Certificates() apiv1connect.CertificateServiceClient {
	return apiv1connect.NewCertificateServiceClient(connect.NewClient(c.balance))
}
