package binding

import (
	"fmt"
	"testing"

	"github.com/muster-hpc/muster/node/bind"
	"github.com/muster-hpc/muster/node/internal/confine"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

func TestTasksAreBoundAroundReservedCoresByTheMachinesNumbers(t *testing.T) {
	cpus := confine.CPUNumbers{{1}, {2}, {5}, {6}}
	b := Binder{cpus: cpus, topology: renumber(bind.Regular(4, 2, 2, 1), cpus)}
	all := notation.MaskOf(0, 1, 2, 3)
	for option, want := range map[string]string{"sockets": "[1-2 5-6]", "mask_cpu:0x60,0x6": "[5-6 1-2]"} {
		spec := &apiv1.StepSpec{Args: []string{"true"}, TaskOptions: &apiv1.TaskOptions{CpuBind: option}}
		step := &nodev1.DesiredStep{Step: &apiv1.Step{Spec: spec}, Ranks: []uint32{0, 1}}
		l, err := b.LayOut(&nodev1.DesiredAttempt{CpuMask: all}, step, "")
		if err != nil || fmt.Sprint(l.Masks) != want {
			t.Errorf("--cpu-bind=%s gives %+v, not %s: %v", option, l, want, err)
		}
	}
}

func TestATaskGetsAllThreadsOfCoresThatCountAsCPUs(t *testing.T) {
	cpus := confine.CPUNumbers{{0, 4}, {1, 5}, {2, 6}, {3, 7}}
	b := Binder{cpus: cpus, topology: renumber(bind.Regular(4, 1, 4, 1), cpus)}
	spec := &apiv1.StepSpec{Args: []string{"true"}, Resources: &apiv1.ResourceRequest{CpusPerTask: 2}, TaskOptions: &apiv1.TaskOptions{CpuBind: "cores"}}
	step := &nodev1.DesiredStep{Step: &apiv1.Step{Spec: spec}, Ranks: []uint32{0, 1}}
	l, err := b.LayOut(&nodev1.DesiredAttempt{CpuMask: notation.MaskOf(0, 1, 2, 3)}, step, "")
	if err != nil || fmt.Sprint(l.Masks) != "[0-1,4-5 2-3,6-7]" {
		t.Errorf("%+v: %v", l, err)
	}
}
