package control

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// divide gives the cluster two fabrics, and keeps jobs within one.
func (s reservedSite) divide(east, west string) {
	c := proto.CloneOf(s.log.View().Configuration())
	c.Settings.OneFabric = apiv1.FabricRule_FABRIC_RULE_ALWAYS
	c.Settings.Switches = []*apiv1.Switch{{Name: "east", Nodes: east}, {Name: "west", Nodes: west}}
	s.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
}

func TestAReservationIsRefilledInItsFabricOrMovesAsAWhole(t *testing.T) {
	for name, c := range map[string]struct {
		total       int
		east, west  string
		runNodes    uint32
		reservation string
		trains      []uint32
	}{
		"a node in its fabric":       {5, "n[1-2,5]", "n[3-4]", 2, "n[1,5]", []uint32{1, 5}},
		"another fabric":             {4, "n[1-2]", "n[3-4]", 2, "n[3-4]", []uint32{3, 4}},
		"too few in the other":       {3, "n[1-2]", "n3", 2, "n[1-2] lacks n2", nil},
		"a job runs on the survivor": {4, "n[1-2]", "n[3-4]", 1, "n[1-2] lacks n2", []uint32{1}},
	} {
		t.Run(name, func(t *testing.T) {
			withReservedNodes(t, 2, c.total, nil, func(t *testing.T, s reservedSite) {
				s.divide(c.east, c.west)
				run := s.train(c.runNodes)
				s.nodes[1].stop()
				s.expect(3*time.Minute, c.reservation)
				if c.trains != nil {
					s.expectTraining(run, c.trains...)
				} else if s.running(run)() {
					t.Errorf("the run trains on %s", s.job(run).Status.NodeList)
				}
			})
		})
	}
}
