package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/reservations"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	fabricAlways       = apiv1.FabricRule_FABRIC_RULE_ALWAYS
	fabricWithSwitches = apiv1.FabricRule_FABRIC_RULE_WITH_SWITCHES
)

// newNetworkRig has the fabrics east (n1 to n4) and west (n5 to n8), in blocks of two nodes.
func newNetworkRig(t *testing.T, rule apiv1.FabricRule, sizes ...uint32) *rig {
	r := newRig(t)
	r.boot()
	for i := range 8 {
		r.join(fmt.Sprintf("n%d", i+1), 8, 4)
	}
	r.setNetworkRules(rule, sizes...)
	return r
}

func (r *rig) setNetworkRules(rule apiv1.FabricRule, sizes ...uint32) {
	r.changeSettings(func(s *apiv1.Settings) {
		s.OneFabric, s.BlockSizes = rule, sizes
		s.Switches = []*apiv1.Switch{{Name: "east", Switches: "b[0-1]"}, {Name: "west", Switches: "b[2-3]"}}
		for i := range 4 {
			s.Switches = append(s.Switches, &apiv1.Switch{Name: fmt.Sprint("b", i), Nodes: fmt.Sprintf("n[%d-%d]", 2*i+1, 2*i+2), Block: true})
		}
	})
}

func TestApplyRefusesAPlacementThatBreaksARuleOfTheNetwork(t *testing.T) {
	for name, c := range map[string]struct {
		rule              apiv1.FabricRule
		sizes             []uint32
		switches, segment uint32
		nodes, spares     []uint32
		refusal           string
	}{
		"no rule":                  {nodes: []uint32{1, 5}},
		"one fabric":               {rule: fabricAlways, nodes: []uint32{1, 4}},
		"two fabrics":              {rule: fabricAlways, nodes: []uint32{1, 5}, refusal: "within one fabric"},
		"a spare in another":       {rule: fabricAlways, nodes: []uint32{1, 2}, spares: []uint32{5}, refusal: "within one fabric"},
		"the spare of a lone node": {rule: fabricAlways, nodes: []uint32{1}, spares: []uint32{5}},
		"optional":                 {rule: fabricWithSwitches, nodes: []uint32{1, 5}},
		"optional, with switches":  {rule: fabricWithSwitches, switches: 2, nodes: []uint32{1, 5}, refusal: "within one fabric"},
		"two blocks for one":       {sizes: []uint32{2, 4}, nodes: []uint32{2, 3}, refusal: "within one block"},
		"neighbouring blocks":      {sizes: []uint32{2, 4}, nodes: []uint32{1, 2, 3}},
		"blocks of two groups":     {sizes: []uint32{2, 4}, nodes: []uint32{3, 4, 5}, refusal: "within one group of 2 blocks"},
		"any two blocks":           {sizes: []uint32{2}, nodes: []uint32{3, 4, 5}},
		"three blocks for two":     {sizes: []uint32{2, 8}, nodes: []uint32{1, 3, 5}, refusal: "in at most 2 blocks"},
		"segments in any blocks":   {sizes: []uint32{2, 4}, segment: 2, nodes: []uint32{1, 2, 7, 8}},
	} {
		t.Run(name, func(t *testing.T) {
			r, spec := newNetworkRig(t, c.rule, c.sizes...), batchSpec()
			spec.Resources = &apiv1.ResourceRequest{NodesMin: uint32(len(c.nodes)), Switches: c.switches, Segment: c.segment}
			place := &logv1.Place{Attempt: 1, PlacementNumber: 1, Partition: "main", Placement: r.placement(0xff, 0xf, c.nodes...)}
			if c.spares != nil {
				spec.Requeue, spec.AutomaticRecovery, spec.Recovery = true, true, &apiv1.RecoveryPolicy{Spares: 1}
				place.Spares = r.placement(0xff, 0xf, c.spares...)
				place.Spares.Groups[0].Tasks = 0
			}
			place.JobId = r.submit(alice, spec)
			if got := r.do(member, place).Refusal.GetSentence(); (got == "") != (c.refusal == "") || !strings.Contains(got, c.refusal) {
				t.Errorf("refusal %q, want %q", got, c.refusal)
			}
		})
	}
}

func TestApplyKeepsNodesThatJoinARunningJobWithinTheRules(t *testing.T) {
	startOn := func(r *rig, nodes ...uint32) groupRig {
		job, fence := r.startLargeRun(&apiv1.RecoveryPolicy{GroupSize: 1}, nodes...)
		return groupRig{r, job, fence}
	}
	g := startOn(newNetworkRig(t, fabricAlways), 1, 2)
	addSpare := func(node uint32) string {
		return g.do(member, &logv1.ChangeSpares{JobId: g.job, Fence: g.fence, Add: g.placement(0xff, 0xf, node)}).Refusal.GetReason()
	}
	if far, near := addSpare(5), addSpare(4); far != "PLACEMENT_UNASKED" || near != "" {
		t.Errorf("a spare in another fabric: %q; in its own: %q", far, near)
	}
	g.lose(2)
	if far, near := g.replace(2, 5), g.replace(2, 3); far != "PLACEMENT_UNASKED" || near != "" {
		t.Errorf("a replacement in another fabric: %q; in its own: %q", far, near)
	}

	g = startOn(newNetworkRig(t, 0, 2), 1, 2, 3, 4)
	g.lose(4)
	if refusal := g.replace(4, 5); refusal != "PLACEMENT_UNASKED" {
		t.Errorf("a replacement in a third block: %q", refusal)
	}
	g.lose(3)
	if first, second := g.replace(4, 5), g.replace(3, 6); first != "" || second != "" {
		t.Errorf("replacements for a whole block: %q, %q", first, second)
	}

	g = startOn(newNetworkRig(t, 0), 1, 5, 6)
	g.setNetworkRules(fabricAlways)
	g.lose(6)
	if refusal := g.replace(6, 7); refusal != "" {
		t.Errorf("a replacement for a job that is older than the rule: %q", refusal)
	}
}

func TestAReservationOfANumberOfNodesObeysTheRules(t *testing.T) {
	for name, c := range map[string]struct {
		rule    apiv1.FabricRule
		sizes   []uint32
		count   uint32
		want    string
		refused []uint32
	}{
		"no rule":           {count: 5, want: "[2 3 4 5 6]"},
		"one fabric":        {rule: fabricAlways, count: 4, want: "[5 6 7 8]", refused: []uint32{3, 4, 5, 6}},
		"no fabric has all": {rule: fabricAlways, count: 5, want: "within one fabric (one_fabric); 4 of 8 can be had"},
		"optional":          {rule: fabricWithSwitches, count: 5, want: "[2 3 4 5 6]"},
		"one group":         {sizes: []uint32{2, 4}, count: 4, want: "[5 6 7 8]", refused: []uint32{3, 4, 5, 6}},
		"few blocks":        {sizes: []uint32{2}, count: 4, want: "[3 4 5 6]", refused: []uint32{2, 3, 4, 5}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newNetworkRig(t, c.rule, c.sizes...)
			r.drainForRepair("n1")
			asked := r.reservation("run", 0, 10, "", "alice")
			asked.NodeCount = c.count
			nodes, refusal := reservations.ChooseNodes(r.check(), asked)
			if got := fmt.Sprint(nodes, refusal.GetSentence()); !strings.Contains(got, c.want) {
				t.Errorf("got %s, want %s", got, c.want)
			}
			create := creating(asked)
			if create.Nodes = c.refused; c.refused != nil && r.do(root, create).Refusal.GetReason() != "RESERVATION_IMPOSSIBLE" {
				t.Errorf("Apply accepts %v", c.refused)
			}
			if create.Nodes = nodes; nodes != nil {
				r.must(root, create)
			}
		})
	}
}

func TestAReservationMaySpanFabricsIfItNamesItsNodesOrIsOlderThanTheRule(t *testing.T) {
	r := newNetworkRig(t, 0)
	older := r.reservation("older", 0, 10, "", "alice")
	r.reserveCounted(older, 1, 5)
	r.setNetworkRules(fabricAlways)
	r.must(root, creating(r.reservation("named", 0, 10, "n[2,6]", "alice")))
	r.drainForRepair("n5")
	if claims := fmt.Sprint(r.claims()); claims != "[older:n7]" {
		t.Errorf("claims %s", claims)
	}
	refill := changing(older)
	refill.Nodes = []uint32{1, 7}
	r.must(root, refill)
}

func TestInvalidNetworkRulesAreRefusedWithARemedy(t *testing.T) {
	for want, settings := range map[string]*apiv1.Settings{
		"give numbers of nodes":         {BlockSizes: []uint32{0}},
		"block size 54 follows 18":      {BlockSizes: []uint32{18, 54}},
		"block size 18 follows 36":      {BlockSizes: []uint32{36, 18}},
		"list the blocks there":         {BlockSizes: []uint32{18, 36}},
		"write always or with_switches": {OneFabric: 7},
	} {
		c := testConfiguration()
		c.Settings = settings
		if got := clusterconfig.CheckConfiguration(c).GetSentence(); !strings.Contains(got, want) {
			t.Errorf("%v: %q, want %q", settings, got, want)
		}
	}
}
