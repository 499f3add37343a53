package blockname

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestTheTopologyOverridesTheDeclaredBlock(t *testing.T) {
	var finder Finder
	for _, c := range []struct {
		switches       []*apiv1.Switch
		declared, want string
	}{
		{},
		{declared: "own", want: "own"},
		{switches: []*apiv1.Switch{{Name: "b1", Nodes: "n[1-2]", Block: true}}, declared: "own", want: "b1"},
		{switches: []*apiv1.Switch{{Name: "b2", Nodes: "n[1-2]", Block: true}}, want: "b2"},
		{switches: []*apiv1.Switch{{Name: "leaf", Nodes: "n[1-2]"}}},
	} {
		if got := finder.Find(&apiv1.NodeSpec{Name: "n1", Block: c.declared}, &apiv1.Settings{Switches: c.switches}); got != c.want {
			t.Errorf("%v with %q declared gives %q, want %q", c.switches, c.declared, got, c.want)
		}
	}
}
