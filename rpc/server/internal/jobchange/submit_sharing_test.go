package jobchange

import (
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestSmallServicesShareTheNodesOfTheFirstRole(t *testing.T) {
	const (
		trainer  = `nodes_min: 2 ntasks_per_node: 4 cpus_per_task: 2 gpus_per_node: 4 `
		twoRoles = `roles {name: "train"} roles {name: "reward" service: true component: 1} `
		shared   = `roles {name: "train"} roles {name: "reward" service: true shared {nodes: 1 tasks_per_node: 1 cpus_per_task: 2}} `
	)
	pair := func(host, guest string) string {
		return twoRoles + `resources {components {` + trainer + host + `} components {` + guest + `}}`
	}
	for name, c := range map[string]struct{ spec, want string }{
		"CPUs":   {pair(``, `cpus_per_task: 2`), shared + `resources {` + trainer + `min_cpus_per_node: 10}`},
		"memory": {pair(`memory_per_cpu_mb: 100`, `cpus_per_task: 2 memory_per_node_mb: 50`), shared + `resources {` + trainer + `min_cpus_per_node: 10 memory_per_node_mb: 850}`},
		"later roles": {
			twoRoles + `roles {name: "rollout" service: true component: 2} component_containers {image: "a"} component_containers {image: "b"}
			task_options {container {image: "a"}} resources {components {` + trainer + `} components {cpus_per_task: 2} components {gpus_per_node: 1}}`,
			shared + `roles {name: "rollout" service: true component: 1} component_containers {image: "b"}
			task_options {container {image: "a"}} resources {components {` + trainer + `min_cpus_per_node: 10} components {gpus_per_node: 1}}`,
		},
		"too many CPUs":      {spec: pair(``, `cpus_per_task: 9`)},
		"too many nodes":     {spec: pair(``, `nodes_min: 3`)},
		"a GPU":              {spec: pair(``, `gpus_per_node: 1`)},
		"exclusive":          {spec: pair(``, `exclusive: true`)},
		"a host of no limit": {spec: pair(``, `memory_per_node_mb: 50`)},
		"another container":  {spec: pair(``, ``) + ` component_containers {image: "a"}`},
		"a wider restart": {spec: `roles {name: "train" restart_scope: RESTART_SCOPE_ROLE} roles {name: "reward" service: true component: 1}
			resources {components {} components {}}`},
	} {
		if c.want == "" {
			c.want = c.spec
		}
		got, want := &apiv1.JobSpec{}, &apiv1.JobSpec{}
		for spec, text := range map[*apiv1.JobSpec]string{got: c.spec, want: c.want} {
			if err := prototext.Unmarshal([]byte(text), spec); err != nil {
				t.Fatal(err)
			}
		}
		foldServices(got, 0, func(host *apiv1.ResourceRequest) bool { return host.MinCpusPerNode <= 16 })
		if !proto.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
