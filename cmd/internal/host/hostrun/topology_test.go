package hostrun

import "testing"

func TestTheFirstBlockLabelAndTheFullestListOfSwitchesCount(t *testing.T) {
	topology := Topology{BlockLabels: []string{"clique", "rack"}, SwitchLabels: []string{"core,spine,leaf", "site,spine,rack"}}
	for want, labels := range map[[2]string]map[string]string{
		{"", ""}:           {"other": "x"},
		{"u-1", "c.s.l-2"}: {"clique": "u.1", "core": "c", "spine": "s", "leaf": "l.2"},
		{"r", "s.r"}:       {"clique": "", "spine": "s", "rack": "r"},
	} {
		if block, switches := topology.place(labels); [2]string{block, switches} != want {
			t.Errorf("%v: block %q and switches %q, want %q", labels, block, switches, want)
		}
	}
}
