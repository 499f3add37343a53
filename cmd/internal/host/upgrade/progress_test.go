package upgrade

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// quietCluster commits an entry every 10 s, which c3 applies after a delay. No controller reports trouble.
type quietCluster struct {
	apiv1connect.ClusterServiceClient
	began time.Time
	delay time.Duration
}

func (q quietCluster) GetCluster(context.Context, *apiv1.GetClusterRequest) (*apiv1.GetClusterResponse, error) {
	indexAfter := func(delay time.Duration) uint64 {
		return 1 + uint64(max(0, time.Since(q.began)-delay)/(10*time.Second))
	}
	answer := &apiv1.GetClusterResponse{Info: &apiv1.ReadInfo{Revision: &apiv1.Revision{Index: indexAfter(0)}}}
	for _, name := range []string{"c1", "c2", "c3"} {
		member := &apiv1.Member{Id: name, Name: name, Voter: true, Leader: name == "c1", Version: "old", AppliedIndex: indexAfter(0)}
		member.ApiAddress = name + ":7800"
		if name == "c3" {
			member.Version, member.AppliedIndex = "new", indexAfter(q.delay)
		}
		answer.Members = append(answer.Members, member)
	}
	return answer, nil
}

func (quietCluster) ListNodes(context.Context, *apiv1.ListNodesRequest) (*apiv1.ListNodesResponse, error) {
	return &apiv1.ListNodesResponse{}, nil
}

func TestAControllerIsRestartedOnlyAfterTheOthersHaveStoredANewEntry(t *testing.T) {
	for delay, want := range map[time.Duration]string{0: "restarted c2", 4 * time.Second: "restarted c2", time.Hour: "c3 (stalled"} {
		synctest.Test(t, func(t *testing.T) {
			restart := func(_ context.Context, _ Daemon, m Member, _ string) error { return errors.New("restarted " + m.Name) }
			driver := Driver{API: quietCluster{began: time.Now(), delay: delay}, Install: restart, Wait: time.Minute, Progress: io.Discard}
			if err := driver.Run(t.Context(), Goal{Version: "new"}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("with a delay of %v: %v, want %q", delay, err, want)
			}
		})
	}
}
