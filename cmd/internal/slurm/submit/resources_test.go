package submit

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestNoMoreNodesThanTasksAreTaken(t *testing.T) {
	for _, test := range []struct {
		name        string
		ask         *apiv1.ResourceRequest
		nodes, most uint32
		warned      bool
	}{
		{"fewer tasks than nodes", &apiv1.ResourceRequest{NodesMin: 3, NodesMax: 3, Ntasks: 1}, 1, 1, true},
		{"without an upper bound", &apiv1.ResourceRequest{NodesMin: 3, Ntasks: 2}, 2, 0, true},
		{"one for each", &apiv1.ResourceRequest{NodesMin: 3, NodesMax: 3, Ntasks: 3}, 3, 3, false},
		{"tasks were not counted", &apiv1.ResourceRequest{NodesMin: 3, NodesMax: 3}, 3, 3, false},
		{"the nodes are named", &apiv1.ResourceRequest{NodesMin: 3, NodesMax: 3, Ntasks: 1, NodeList: []string{"n1", "n2", "n3"}}, 3, 3, false},
	} {
		warned := false
		j := &job{JobSpec: &apiv1.JobSpec{Resources: test.ask}, caller: Caller{Warn: func(string) { warned = true }}}
		if err := lowerNodesToTasks(j); err != nil {
			t.Fatal(err)
		}
		if test.ask.NodesMin != test.nodes || test.ask.NodesMax != test.most || warned != test.warned {
			t.Errorf("%s: %v, warned %v", test.name, test.ask, warned)
		}
	}
}
