package client

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestControllersThatRefuseAreNotSaidToBeSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for reason, want := range map[string]string{
			rpc.ReasonDiskFull: "the disk is full on controller c1, controller c2; an operator must",
			rpc.ReasonBusy:     "the same cause",
		} {
			s := newVirtualSite(t)
			refusing := func(name string) string {
				return s.start(&fake{name: name, submit: func(context.Context, func() *apiv1.SubmitJobsResponse) (*apiv1.SubmitJobsResponse, error) {
					return nil, rpc.Refuse(connect.CodeResourceExhausted, reason, "controller "+name, "the same cause")
				}})
			}
			c := s.client(refusing("c2"), refusing("c1"))
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			_, err := c.Jobs().SubmitJobs(ctx, &apiv1.SubmitJobsRequest{RequestId: NewRequestID()})
			cancel()
			if said := errdetail.Sentence(err); strings.Count(said, want) != 1 || strings.Contains(said, "responded") {
				t.Errorf("%s: got %q, want %q once", reason, said, want)
			}
		}
	})
}
