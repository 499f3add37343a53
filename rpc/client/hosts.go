package client

import (
	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// Hosts returns the service of join tokens and hosts; calls go to the leader where it is known.
func (c *Client) Hosts() apiv1connect.HostServiceClient {
	return apiv1connect.NewHostServiceClient(connect.NewClient(c.balance))
}

// Enrollment returns the service for hosts that have no certificate yet; calls go to any controller that answers.
func (c *Client) Enrollment() apiv1connect.EnrollmentServiceClient {
	return apiv1connect.NewEnrollmentServiceClient(connect.NewClient(c.balance))
}

// EnrollmentAt returns that service at one controller (host:port). Its calls are neither retried nor hedged.
func (c *Client) EnrollmentAt(address string) apiv1connect.EnrollmentServiceClient {
	return apiv1connect.NewEnrollmentServiceClient(c.Peer(address))
}
