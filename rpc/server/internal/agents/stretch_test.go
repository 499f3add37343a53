package agents

import (
	"fmt"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestAfterAnOutageALargeClustersAgentsGetLongerLeasesAndSyncLessOften(t *testing.T) {
	var commands []*logv1.Command
	for i := range 300 {
		join := &logv1.JoinNode{Spec: nodeSpec(fmt.Sprint("n", i+2)), Instance: &apiv1.Instance{BootId: "boot", Nonce: fmt.Sprint(i)}, TakesOver: true}
		commands = append(commands, &logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: join}})
	}
	service := newService(t, nil, append(commands, &logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{Outage: true}}})...)
	view := service.core.Replica.View()
	node := view.NodeByName("n1")
	request := &nodev1.SyncRequest{Node: node.Number, Epoch: node.Epoch, Instance: node.Instance, Holds: view.Revision(), Sequence: 2, LastGrant: 1}
	h := &hold{service: service, request: request, session: service.sessions.of(request), mayRest: true}
	h.session.grant(grantedSync{2, time.Now()})
	response, err := h.wait(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if lease, rest := response.Grant.GetLeaseMs(), response.RestMs; lease != 9000 || rest < 3400 || rest > 3800 {
		t.Errorf("with lease_ms 3000, the lease is %d ms and the rest %d ms", lease, rest)
	}
}
