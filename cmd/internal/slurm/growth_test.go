package slurm

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// clusterOfSize has that many nodes, each with a running job and its step.
func clusterOfSize(t *testing.T, size int) *slurmtest.Cluster {
	c := &slurmtest.Cluster{Partitions: []*apiv1.Partition{{Name: "gpu", Nodes: fmt.Sprintf("gpu-[1-%d]", size)}}}
	for i := range uint32(size) {
		id, name := i+1, fmt.Sprint("gpu-", i+1)
		c.NodeList = append(c.NodeList, &apiv1.Node{Number: id, State: apiv1.NodeState_NODE_STATE_UP, Spec: &apiv1.NodeSpec{Name: name, Cpus: 4}})
		addListedJob(t, c, fmt.Sprintf(`id: %d spec {name: "job-%d"} status {state: JOB_STATE_RUNNING attempt: 1 node_list: %q}`, id, i*7%5, name))
		c.StepList = append(c.StepList, &apiv1.Step{JobId: id, Attempt: 1, State: apiv1.StepState_STEP_STATE_RUNNING, NodeList: name})
	}
	return c
}

func TestAListingIsTheSameInPagesOfAnySize(t *testing.T) {
	c := clusterOfSize(t, 9)
	for _, line := range []string{
		"squeue -S -j,i", "squeue --json -S j", "squeue --steps", "sacct -a", "sacct -a --json",
		"scontrol show job", "scontrol --json show job", "scontrol show step",
	} {
		c.PageSize = 0
		whole := runListing(t, c, line)
		c.PageSize = 2
		if paged := runListing(t, c, line); paged != whole || !strings.Contains(whole.Stdout, "9") {
			t.Errorf("%s:\nin one page %+v\nin five pages %+v", line, whole, paged)
		}
	}
}

func readMemory() (stats runtime.MemStats) {
	runtime.ReadMemStats(&stats)
	return stats
}

func TestNodeListingsDoLinearWork(t *testing.T) {
	small, large := clusterOfSize(t, 100), clusterOfSize(t, 1000)
	for _, line := range []string{"scontrol show node", "scontrol --json show node", "sinfo -N -l", "sinfo -N --json"} {
		allocated := func(c *slurmtest.Cluster) uint64 {
			before := readMemory().TotalAlloc
			if out := runListing(t, c, line); !strings.Contains(out.Stdout, "gpu-50") {
				t.Fatalf("%s: %+v", line, out)
			}
			return readMemory().TotalAlloc - before
		}
		if few, many := allocated(small), allocated(large); many > 13*few {
			t.Errorf("%s allocates %d bytes for 100 nodes, and %d for 1,000", line, few, many)
		}
	}
}

// heapProbe is a standard output that measures the live heap at its first write.
type heapProbe struct{ live, written int64 }

func (p *heapProbe) Write(data []byte) (int, error) {
	if p.written == 0 {
		runtime.GC()
		p.live = int64(readMemory().HeapAlloc)
	}
	p.written += int64(len(data))
	return len(data), nil
}

func TestJSONListingsHoldLessThanTheyPrint(t *testing.T) {
	c := clusterOfSize(t, 1500)
	for _, line := range []string{"squeue --json", "scontrol --json show job", "sacct -a --json", "scontrol --json show node"} {
		words, probe := strings.Fields(line), &heapProbe{}
		s, _, stderr := c.Session(t, words...)
		s.Stdout = probe
		runtime.GC()
		before := int64(readMemory().HeapAlloc)
		if code := listCommands()[words[0]](t.Context(), s); code != 0 || probe.live-before > probe.written {
			t.Errorf("%s holds %d bytes to print %d; exit code %d %s", line, probe.live-before, probe.written, code, stderr)
		}
	}
}

// fake lets nameCounter have a method named Cluster.
type fake = slurmtest.Cluster

// nameCounter counts how often the cluster's name is needed before any answer has told it.
type nameCounter struct {
	*fake
	isCalled   bool
	roundTrips int
}

func (c *nameCounter) ClusterName() string {
	if !c.isCalled {
		c.roundTrips++
	}
	return "base"
}

func (c *nameCounter) Jobs() apiv1connect.JobServiceClient {
	c.isCalled = true
	return c.fake.Jobs()
}

func (c *nameCounter) Cluster() apiv1connect.ClusterServiceClient {
	c.isCalled = true
	return c.fake.Cluster()
}

func TestEverydayCommandsMakeNoCallForTheClustersName(t *testing.T) {
	for _, line := range []string{"sbatch --wrap true", "squeue", "sinfo", "sacct", "scancel 1"} {
		words, counter := strings.Fields(line), &nameCounter{fake: clusterOfSize(t, 1)}
		s, _, stderr := counter.fake.Session(t, words...)
		s.Dial = func(context.Context) (session.Cluster, error) { return counter, nil }
		if code := listCommands()[words[0]](t.Context(), s); code != 0 || counter.roundTrips > 0 {
			t.Errorf("%s asks for the name %d times; exit code %d %s", line, counter.roundTrips, code, stderr)
		}
	}
}
