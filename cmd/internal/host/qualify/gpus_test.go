package qualify

import (
	"fmt"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestAGPUPassesOnlyIfATaskSeesExactlyItsOwn(t *testing.T) {
	type devices = []*nodev1.GpuDevice
	const ok, bad, denied = doctor.Passed, doctor.Failure, "Operation not permitted"
	for name, c := range map[string]struct {
		own, other, cuda   string
		nvml               devices
		visibility, denial doctor.Status
	}{
		"isolated":      {"opens", denied, "0", devices{{}, {Uuid: "a"}}, ok, ok},
		"MIG":           {"opens", denied, "a", devices{{Uuid: "p", MigEnabled: true}, {Uuid: "a"}}, ok, ok},
		"not isolated":  {"opens", "opens", "0", devices{{Uuid: "a"}, {Uuid: "b"}}, bad, bad},
		"another GPU":   {"opens", denied, "0", devices{{Uuid: "b"}}, bad, ok},
		"own is denied": {denied, denied, "0", devices{{Uuid: "a"}}, bad, ok},
		"wrong number":  {"opens", denied, "1", devices{{Uuid: "a"}}, bad, ok},
		"no other file": {"opens", "No such file", "0", devices{{Uuid: "a"}}, ok, doctor.Skipped},
		"no evidence":   {"", "", "", nil, bad, bad},
	} {
		files := []string{"/dev/nvidia0", "/dev/nvidia1", "/dev/nvidia-uvm-tools"}
		view := gpuView{own: &apiv1.Gpu{Uuid: "a", DeviceFiles: files[1:]}, files: files, inventory: &nodev1.GpuInventory{Devices: c.nvml}}
		view.output = fmt.Sprintf("cuda=%s\n/dev/nvidia0=%s\n/dev/nvidia1=%s\n/dev/nvidia-uvm-tools=No such file", c.cuda, c.other, c.own)
		if visibility, denial := view.judgeVisibility(), view.judgeDenial(); visibility.Status != c.visibility || denial.Status != c.denial {
			t.Errorf("%s: %v, %v", name, visibility, denial)
		}
	}
}

func TestAThousandNodesWithOneFaultShareALine(t *testing.T) {
	var report doctor.Report
	for i := range 1000 {
		node := fmt.Sprint("n", i+1)
		report = append(report, named("launch", fail("the prolog failed on "+node, ""), node))
	}
	if got := merge(report); len(got) != 1 || got[0].Text() != "n[1-1000]: the prolog failed on NODE" {
		t.Errorf("%d findings, the first: %s", len(got), got[0].Text())
	}
}
