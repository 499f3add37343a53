package agents

import (
	"cmp"
	"context"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/hub"
	"github.com/muster-hpc/muster/sched/control"
)

// ReportInventory finds the interface by type assertion.
var _ inventoryTaker = (*control.Control)(nil)

// stillReplica is the only controller of a cluster whose state never changes.
type stillReplica struct {
	core.Replica
	view *fsm.View
}

func (r stillReplica) ID() string                                           { return "c1" }
func (r stillReplica) View() *fsm.View                                      { return r.view }
func (r stillReplica) WaitIndex(context.Context, uint64) (*fsm.View, error) { return r.view, nil }
func (r stillReplica) Leader() replica.Leader                               { return replica.Leader{ID: r.ID(), IsSelf: true} }
func (r stillReplica) LeaderChanged() <-chan struct{}                       { return nil }
func (r stillReplica) Servers() []replica.Server                            { return []replica.Server{{ID: r.ID(), Voter: true}} }
func (r stillReplica) Quarantined() string                                  { return "" }

// newService returns the service of a cluster that node n1 has joined.
func newService(t *testing.T, leader Control, more ...*logv1.Command) *Service {
	t.Helper()
	configuration := &apiv1.Configuration{ClusterName: "test", Settings: &apiv1.Settings{LeaseMs: 3000},
		Partitions: []*apiv1.Partition{{Name: "gpu", Nodes: "ALL", IsDefault: true}}}
	instance := &apiv1.Instance{BootId: "boot", Nonce: "nonce"}
	machine := fsm.New()
	for i, command := range append([]*logv1.Command{
		{Level: fsm.MaxLevel, Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{ClusterId: "cluster-1", Incarnation: 1, Configuration: configuration}}},
		{Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{Spec: nodeSpec("n1"), Instance: instance, TakesOver: true}}},
	}, more...) {
		command.Principal = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"}
		command.ProposedAt, command.Level = timestamppb.Now(), cmp.Or(command.Level, fsm.LevelOf(command))
		entry, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
		if err != nil {
			t.Fatal(err)
		}
		if results, err := machine.Apply(uint64(i+1), 1, entry); err != nil || results[0].Refusal != nil {
			t.Fatal(results, err)
		}
	}
	r := stillReplica{view: machine.Publish()}
	controller := core.New(core.Config{Replica: r, Peers: core.NewPeers(nil, r, nil), Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(controller.Wait)
	t.Cleanup(controller.Stop)
	return New(Config{Core: controller, Hub: hub.New(r), Control: leader})
}

func nodeSpec(name string) *apiv1.NodeSpec {
	return &apiv1.NodeSpec{Name: name, AgentAddress: name + ":7", TaskAddress: "10.0.0." + strings.TrimPrefix(name, "n"), Cpus: 4, MemoryMb: 4096}
}
