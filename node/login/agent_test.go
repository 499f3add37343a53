package login

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestALoginHostReturnsToItsConfiguredAddressWhenNoMemberAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var known []string
		member := "old:1"
		agent, err := Open(Config{
			Dir: t.TempDir(), Name: "login", Addresses: []string{"configured:1"}, Log: slog.New(slog.DiscardHandler), Connected: func() {},
			ControllersChanged: func(addresses []string) { known = addresses },
			GetCluster: func(context.Context, *apiv1.GetClusterRequest) (*apiv1.GetClusterResponse, error) {
				if !slices.Contains(known, "configured:1") && !slices.Contains(known, member) {
					return nil, errors.New("no controller answers")
				}
				defer func() { member = "new:1" }()
				return &apiv1.GetClusterResponse{Members: []*apiv1.Member{{ApiAddress: member}}}, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer agent.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 2*refreshInterval+time.Second)
		defer cancel()
		agent.Run(ctx)
		if _, controllers := agent.Cluster(); !slices.Equal(controllers, []string{"new:1"}) {
			t.Errorf("commands go to %v", controllers)
		}
	})
}
