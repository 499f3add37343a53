package rpc

import (
	"context"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

func TestAControllerThatIsBehindDeniesNoOperator(t *testing.T) {
	for uid, isAllowed := range map[uint32]bool{1000: true, 1001: false} {
		settings := &apiv1.Settings{}
		guard := &Guard{
			Settings: func() *apiv1.Settings { return settings },
			CatchUp: func(context.Context) error {
				settings.OperatorUids = []uint32{1000}
				return nil
			},
		}
		caller := &apiv1.Principal{Kind: user, Uid: uid}
		_, err := guard.authorizeOnCurrentState(t.Context(), apiv1connect.ClusterServiceUpdateNodesProcedure, caller)
		if (err == nil) != isAllowed {
			t.Errorf("uid %d: %v", uid, err)
		}
	}
}
