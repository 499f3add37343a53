package personal

import (
	"slices"
	"testing"
)

func TestOnlyAProbeThatCannotStartIsReplacedBySlurmsList(t *testing.T) {
	t.Setenv("SLURM_STEP_GPUS", "2,3")
	t.Setenv("CUDA_VISIBLE_DEVICES", "2,3")
	for probe, want := range map[string]string{"/bin/false": "--gpus=2", "/no/probe": "--gpus=2", "/bin/true": "--gpu-probe=/bin/true"} {
		t.Setenv("MUSTER_GPU_PROBE", probe)
		s, err := readShare(memoryRequest{}, 0, "")
		if flags := s.agentFlags(); err != nil || !slices.Contains(flags, want) {
			t.Errorf("with the probe %s the flags %q lack %s: %v", probe, flags, want, err)
		}
	}
}

func TestGPUsAreCountedForEachNodeOfTheOwnJob(t *testing.T) {
	const details = `JobId=7 ArrayJobId=7
     Nodes=n[1-2] CPU_IDs=0-15 Mem=8000 GRES=gpu:8(IDX:0-7),nvme(CNT:100)
     Nodes=n3 CPU_IDs=0 Mem=1 GRES=nic:1(IDX:0),gpu:1g.10gb:2(IDX:0,2),gpu:4090:1(IDX:3)
     Nodes=n4 CPU_IDs=0 Mem=1 GRES=gpu:h100(CNT:4)

JobId=70 ArrayJobId=7
     Nodes=n1 CPU_IDs=0 Mem=1 GRES=gpu:1(IDX:0)`
	a := allocation{job: "7", nodes: []string{"n1", "n2", "n3", "n4"}}
	if got := a.countGPUs(details); !slices.Equal(got, []int{8, 8, 3, 4}) {
		t.Errorf("got %v", got)
	}
}
