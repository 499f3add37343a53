package client

import (
	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// NodeAdmin returns the service that retires and reboots nodes; calls go to the leader where it is known.
func (c *Client) NodeAdmin() apiv1connect.NodeAdminServiceClient {
	return apiv1connect.NewNodeAdminServiceClient(connect.NewClient(c.balance))
}
