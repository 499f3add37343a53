package jobquery

import (
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/jobarchive"
)

// stillReplica is a leader whose state never changes.
type stillReplica struct {
	core.Replica
	view *fsm.View
}

func (r stillReplica) View() *fsm.View        { return r.view }
func (r stillReplica) Leader() replica.Leader { return replica.Leader{IsSelf: true} }

func TestAQuestionAboutGoodputWaitsForItsTurn(t *testing.T) {
	controller := core.New(core.Config{Replica: stillReplica{view: newQueue(0)}})
	service := newGoodputService(New(Config{Core: controller, Archived: jobarchive.NewReader(controller, nil)}))
	alice := rpc.WithPrincipal(t.Context(), &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Name: "alice"})
	turns := service.turns
	for range maxGoodputs {
		turns <- struct{}{}
	}
	answered := make(chan error, 1)
	go func() {
		_, err := service.GetGoodput(alice, &apiv1.GetGoodputRequest{Read: &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}})
		answered <- err
	}()
	select {
	case err := <-answered:
		t.Fatalf("it was answered while %d others were worked on: %v", maxGoodputs, err)
	case <-time.After(100 * time.Millisecond):
	}
	<-turns
	if err := <-answered; err != nil {
		t.Error(err)
	}
}
