package fsm

import (
	"fmt"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/level"
)

// lastEstimatingLevel is the last feature level at which Apply compares a request with the nodes.
const lastEstimatingLevel = level.PlannerDecidesFit - 1

// rigWithNodes starts a cluster whose nodes have 8 CPUs and 4 GPUs each.
func rigWithNodes(t *testing.T, featureLevel uint32, nodes int) *rig {
	r := newRig(t)
	r.bootAt(featureLevel)
	for i := range nodes {
		r.join(fmt.Sprintf("n%d", i+1), 8, 4)
	}
	return r
}

func TestApplyLeavesCapacityToThePlanner(t *testing.T) {
	for _, request := range []*apiv1.ResourceRequest{
		{NodesMin: 3}, {CpusPerTask: 9}, {GpusTotal: 9}, {MemoryPerNodeMb: 1001}, {Ntasks: 4, NtasksPerNode: 4, Segment: 2},
	} {
		for featureLevel, wantRefusal := range map[uint32]bool{lastEstimatingLevel: true, level.PlannerDecidesFit: false} {
			spec := runSpec()
			spec.Resources = request
			result := rigWithNodes(t, featureLevel, 2).must(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}})
			if refusal := result.Submitted[0].Refusal; (refusal != nil) != wantRefusal {
				t.Errorf("level %d, %v: refusal is %v", featureLevel, request, refusal)
			}
		}
	}
}
