package container

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/run/container/taskenv"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// specWith returns a CDI specification whose common edits and devices each set a variable named after them.
func specWith(class string, names ...string) string {
	text := fmt.Sprintf("cdiVersion: 0.6.0\nkind: example.com/%s\ncontainerEdits: {env: [%[1]s=, NVIDIA_VISIBLE_DEVICES=void]}\ndevices:\n", class)
	for _, name := range names {
		text += fmt.Sprintf("- {name: %q, containerEdits: {env: [%s_%[1]s=]}}\n", name, class)
	}
	return text
}

func TestVariablesSelectAmongTheDevicesOfTheStep(t *testing.T) {
	byUUID, byNumber, adapters := specWith("gpu", "0", "1", "2", "GPU-a", "GPU-b", "GPU-c", "all"), specWith("gpu", "0", "1", "2"), specWith("rdma", "0", "1")
	allocated := []*supervisorv1.ContainerGpu{{Index: 1, Uuid: "GPU-b"}, {Index: 2, Uuid: "GPU-c"}}
	for name, c := range map[string]struct {
		spec, env string
		hasNoGPUs bool
		// want are the variables that the edits set; message is part of a warning or an error.
		want, message string
	}{
		"unset":            {spec: byUUID, want: "gpu= gpu_GPU-b= gpu_GPU-c="},
		"all":              {spec: byUUID, env: gpuVariable + "=all", want: "gpu= gpu_GPU-b= gpu_GPU-c="},
		"numbers":          {spec: byUUID, env: gpuVariable + "=1,2", want: "gpu= gpu_GPU-c="},
		"another's UUID":   {spec: byUUID, env: gpuVariable + "=GPU-a,GPU-b", want: "gpu= gpu_GPU-b="},
		"none":             {spec: byUUID, env: gpuVariable + "=none", want: "gpu="},
		"void":             {spec: byUUID, env: gpuVariable + "=void"},
		"empty":            {spec: byUUID, env: gpuVariable + "="},
		"all of no GPUs":   {spec: byUUID, env: gpuVariable + "=all", hasNoGPUs: true, want: "gpu="},
		"a CPU step":       {spec: byUUID, hasNoGPUs: true},
		"a CPU node":       {env: gpuVariable + "=all", hasNoGPUs: true},
		"only numbers":     {spec: byNumber, want: "gpu= gpu_1= gpu_2="},
		"a replaced GPU":   {spec: specWith("gpu", "1", "2", "GPU-b", "GPU-x"), message: "GPU 2 (GPU-c) is not in"},
		"no specification": {message: "nvidia-ctk cdi generate"},
		"an invalid one":   {spec: "kind: [", message: "spec.yaml"},
		"all adapters":     {spec: adapters, env: infiniBandVariable + "=all", hasNoGPUs: true, want: "rdma= rdma_0= rdma_1="},
		"one adapter":      {spec: adapters, env: infiniBandVariable + "=1", hasNoGPUs: true, want: "rdma= rdma_1="},
		"a wrong adapter":  {spec: adapters, env: infiniBandVariable + "=7", hasNoGPUs: true, message: "names 7"},
		"no adapters":      {env: infiniBandVariable + "=all", hasNoGPUs: true, message: "class rdma"},
	} {
		dir := t.TempDir()
		if c.spec != "" {
			if err := os.WriteFile(filepath.Join(dir, "spec.yaml"), []byte(c.spec), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var messages strings.Builder
		s := &session{plan: &supervisorv1.ContainerPlan{CdiDirs: []string{dir}}, messages: &messages}
		if !c.hasNoGPUs {
			s.plan.Gpus = allocated
		}
		edits, err := s.selectDevices(taskenv.Parse([]string{c.env}))
		if err != nil {
			messages.WriteString(err.Error())
			edits = new(deviceEdits)
		}
		got := strings.Join(edits.env, " ")
		if got != c.want || !strings.Contains(messages.String(), c.message) || (c.message == "") != (messages.Len() == 0) {
			t.Errorf("%s: got %q and the message %q, want %q and %q", name, got, messages.String(), c.want, c.message)
		}
	}
}
