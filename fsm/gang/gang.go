package gang

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/constraint"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// FewSwitchesUntil is when a job stops waiting for few switches.
func FewSwitchesUntil(v *state.View, job *apiv1.Job, r *apiv1.ResourceRequest) time.Time {
	from := job.Status.GetSubmitTime().AsTime()
	if v.Level() >= level.SwitchesNeedTopology && !hasTopology(v) {
		return time.UnixMilli(1) // Waiting could not help.
	}
	if begin := job.Spec.BeginTime; begin != nil && begin.AsTime().After(from) {
		from = begin.AsTime()
	}
	most := v.Settings().MaxSwitchWaitS
	if asked := r.GetSwitchesWaitS(); asked > 0 {
		most = min(most, asked)
	}
	return from.Add(time.Duration(most) * time.Second)
}

func hasTopology(v *state.View) bool {
	for n := range v.Nodes() {
		if v.Place(n.Spec).Leaf() != "" {
			return true
		}
	}
	return false
}

// Check checks that the nodes of a placement are what the job asks for, each component's by themselves.
func Check(v *state.View, p *logv1.Place, job *apiv1.Job) *apiv1.ErrorDetail {
	if v.Level() < level.Constraints {
		return nil
	}
	components := shape.Components(job.Spec.Resources)
	nodes := make([][]*apiv1.NodeSpec, len(components))
	for _, g := range p.Placement.Groups {
		if int(g.Component) >= len(components) {
			return txn.Refuse("PLACEMENT_INVALID", txn.JobSubject(job.Id), "the placement of job %d has nodes for component %d; it has %d components",
				job.Id, g.Component, len(components))
		}
		for _, n := range g.Nodes {
			node := v.Node(n).Spec
			if err := checkNodeMinimums(components[g.Component], node, g); err != nil {
				return txn.Refuse("PLACEMENT_UNASKED", txn.JobSubject(job.Id), "the placement of job %d %s", job.Id, err.Error())
			}
			nodes[g.Component] = append(nodes[g.Component], node)
		}
	}
	for i, r := range components {
		if len(nodes[i]) == 0 {
			return txn.Refuse("PLACEMENT_INVALID", txn.JobSubject(job.Id), "the placement of job %d has no node for component %d", job.Id, i)
		}
		if err := checkComponent(v, job, r, nodes[i]); err != nil {
			return txn.Refuse("PLACEMENT_UNASKED", txn.JobSubject(job.Id), "the placement of job %d %s", job.Id, err.Error())
		}
	}
	return nil
}

// checkComponent says what nodes are not that a request asks them to be.
func checkComponent(v *state.View, job *apiv1.Job, r *apiv1.ResourceRequest, nodes []*apiv1.NodeSpec) error {
	names := make(map[string]bool, len(nodes))
	features, places := make([][]string, len(nodes)), make([]fabric.Place, len(nodes))
	for i, n := range nodes {
		names[n.Name], features[i], places[i] = true, n.Features, v.Place(n)
	}
	for _, name := range r.GetNodeList() {
		if !names[name] {
			return fmt.Errorf("lacks node %s, which it asks for", name)
		}
	}
	for _, name := range r.GetExclude() {
		if names[name] {
			return fmt.Errorf("has node %s, which it excludes", name)
		}
	}
	if r.GetConstraint() != "" && !meetsPreference(r, features) {
		c, err := constraint.Parse(r.Constraint)
		if err != nil {
			return err
		}
		if err := c.Check(features); err != nil {
			return err
		}
	}
	if !r.GetMixedProfiles() {
		if err := oneProfile(nodes); err != nil {
			return err
		}
	}
	if err := fabric.CheckSegments(places, int(r.GetSegment())); err != nil {
		return err
	}
	if r.GetSwitches() > 0 && v.Now().AsTime().Before(FewSwitchesUntil(v, job, r)) {
		if err := fabric.CheckSwitches(places, int(r.Switches)); err != nil {
			return err
		}
	}
	if r.GetContiguous() {
		return checkContiguous(v, names)
	}
	return nil
}

// oneProfile checks that all nodes that tell their profile have the same.
func oneProfile(nodes []*apiv1.NodeSpec) error {
	var first *apiv1.NodeSpec
	for _, n := range nodes {
		switch {
		case len(n.Profile) == 0:
		case first == nil:
			first = n
		case !slices.Equal(first.Profile, n.Profile):
			return fmt.Errorf("has nodes of different profiles: %s with %s, %s with %s", first.Name, strings.Join(first.Profile, ", "), n.Name,
				strings.Join(n.Profile, ", "))
		}
	}
	return nil
}

// checkContiguous checks that no other node is between these in the order of names.
func checkContiguous(v *state.View, names map[string]bool) error {
	row := slices.SortedFunc(maps.Keys(names), notation.Compare)
	if between := SpanOf(v, row); between != len(row) {
		return fmt.Errorf("has %d of the %d nodes from %s to %s, where nodes side by side are asked for", len(row), between, row[0], row[len(row)-1])
	}
	return nil
}

// SpanOf counts the nodes from the first to the last of some, in the order of names.
func SpanOf(v *state.View, names []string) (nodes int) {
	if len(names) == 0 {
		return 0
	}
	first, last := slices.MinFunc(names, notation.Compare), slices.MaxFunc(names, notation.Compare)
	for n := range v.Nodes() {
		if name := n.Spec.Name; notation.Compare(name, first) >= 0 && notation.Compare(name, last) <= 0 {
			nodes++
		}
	}
	return nodes
}

// meetsPreference reports whether nodes with these features are what a request prefers.
func meetsPreference(r *apiv1.ResourceRequest, features [][]string) bool {
	if r.GetPrefer() == "" {
		return false
	}
	c, err := constraint.Parse(r.Prefer)
	return err == nil && c.Check(features) == nil
}

// checkNodeMinimums says what a node of a placement lacks of the minimums of a request. Below level.NodeRequests they are unset.
func checkNodeMinimums(r *apiv1.ResourceRequest, node *apiv1.NodeSpec, g *apiv1.NodeGroup) error {
	if node.TmpDiskMb < r.GetTmpDiskMb() {
		return fmt.Errorf("has node %s with %d MiB of temporary disk space, where %d are required", node.Name, node.TmpDiskMb, r.TmpDiskMb)
	}
	if least := uint64(r.GetMinCpusPerNode()); least > 0 && shape.Count(g.CpuMask) < least {
		return fmt.Errorf("has fewer than %d CPUs on node %s", least, node.Name)
	}
	return nil
}
