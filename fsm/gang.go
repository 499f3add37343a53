package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/proto/constraint"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"

	"github.com/muster-hpc/muster/fsm/shape"
)

const (
	// maxComponents bounds the components of a heterogeneous job, as Slurm does.
	maxComponents = 128
	// featuresNamed is how many features a refusal lists.
	featuresNamed = 20
	// maxSegment bounds the nodes of a segment.
	maxSegment = 1 << 16
)

// checkAsked checks what a request asks of its nodes besides their size.
func checkAsked(v *View, r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	if v.Level() < level.Constraints {
		return nil
	}
	for i, c := range r.GetComponents() {
		refusal := checkRequest(c)
		if refusal == nil {
			refusal = checkAsked(v, c)
		}
		if len(c.Components) > 0 || len(c.Licenses) > 0 {
			refusal = refuse("REQUEST_INVALID", "components", "has components or licences of its own; only the job has them")
		}
		if refusal != nil {
			refusal.Sentence = fmt.Sprintf("component %d %s", i, refusal.Sentence)
			return refusal
		}
	}
	if n := len(r.GetComponents()); n > maxComponents {
		return refuse("TOO_MANY", "components", "has %d components; at most %d are possible", n, maxComponents)
	} else if n > 0 {
		rest := &apiv1.ResourceRequest{Components: r.Components, Licenses: r.Licenses}
		if !proto.Equal(rest, r) {
			return refuse("REQUEST_INVALID", "components", "asks for something besides its components; each component says what it needs")
		}
	}
	if refusal := cmp.Or(checkConstraint(v, r), checkPreference(r)); refusal != nil {
		return refusal
	}
	if segment := r.GetSegment(); segment > maxSegment {
		return refuse("REQUEST_INVALID", "segment", "asks for segments of %d nodes; at most %d are possible", segment, maxSegment)
	}
	if v.Level() >= level.PlannerDecidesFit {
		return checkAmounts(r)
	}
	return estimateSegments(v, r)
}

// checkAmounts refuses amounts that make no sense on any cluster.
func checkAmounts(r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	// The bound also keeps the planner's products of memory and CPUs from overflowing.
	if memory := max(r.GetMemoryPerNodeMb(), r.GetMemoryPerCpuMb(), r.GetMemoryPerGpuMb()); memory > maxMemoryMB {
		return refuse("REQUEST_INVALID", "resources", "asks for %d MiB of memory, more than any node can have; check the unit", memory)
	}
	if r.GetGpusPerNode() == 0 || r.GetNtasks() == 0 {
		return nil
	}
	if nodes := r.GetGpusTotal() / r.GetGpusPerNode(); nodes > r.GetNtasks() {
		return refuse("REQUEST_INVALID", "resources", "--gpus=%d with --gpus-per-node=%d takes %d nodes, but --ntasks=%d leaves some without a task; "+
			"raise --ntasks or lower --gpus", r.GetGpusTotal(), r.GetGpusPerNode(), nodes, r.GetNtasks())
	}
	return nil
}

func checkConstraint(v *View, r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	if r.GetConstraint() == "" {
		return nil
	}
	invalid := func(why string, args ...any) *apiv1.ErrorDetail {
		return refuse("CONSTRAINT_INVALID", "constraint", why, args...)
	}
	c, err := constraint.Parse(r.Constraint)
	if err != nil {
		return invalid("the constraint %s", err.Error())
	}
	need := shape.Of(r)
	switch {
	case len(c.Counts) > 0 && r.Segment > 0:
		return invalid("counts nodes with features (%s) and asks for segments; these exclude each other", r.Constraint)
	case r.NodesMin > 0 && uint64(c.Least()) > need.NodesMax:
		return invalid("asks for at most %d nodes, and counts %d in %s", need.NodesMax, c.Least(), r.Constraint)
	case v.NodeCount() == 0 || !allJoined(v):
		return nil // nobody knows what the others have
	}
	for _, name := range c.Features() {
		if !v.HasFeature(name) && !isFeatureOfAPool(v, name) {
			have := "nodes have no features at all"
			if names := v.Features(featuresNamed); len(names) > 0 {
				have = "there are " + strings.Join(names, ", ")
			}
			return refuse("FEATURE_UNKNOWN", "feature "+name, "no node has the feature %s; %s", name, have)
		}
	}
	return nil
}

// allJoined tells whether every node that a partition names has joined.
func allJoined(v *View) bool {
	return !slices.ContainsFunc(v.Configuration().GetPartitions(), func(p *apiv1.Partition) bool {
		return v.PartitionNodes(p.Name).Len() < v.PartitionSize(p.Name)
	})
}

// CheckReach makes the checks of a submission that servers make and Apply does not: a heterogeneous job has no spare nodes, and
// the time limit fits into the job's reservation. Below level.PlannerDecidesFit it also estimates whether a partition has enough nodes
// with the features and the topology that the job asks for; from that level on only the planner judges this.
func CheckReach(v *View, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	partitions, refusal := candidatePartitions(v, spec)
	if refusal != nil || v.Level() < level.Constraints {
		return refusal
	}
	if v.Level() >= level.PlannerDecidesFit {
		return cmp.Or(checkSpares(spec), checkReservationTimes(v, spec, partitions))
	}
	if refusal := checkRoom(v, spec, partitions); refusal != nil {
		return refusal
	}
	for _, r := range shape.Components(spec.Resources) {
		if r.GetConstraint() == "" && r.GetSegment() == 0 && r.GetSwitches() == 0 && !r.GetContiguous() {
			continue
		}
		var first *apiv1.ErrorDetail
		for _, p := range partitions {
			why := checkReach(v, r, p)
			if why == nil {
				first = nil
				break
			}
			if first == nil {
				first = why
			}
		}
		if first != nil {
			return first
		}
	}
	return nil
}

func checkReach(v *View, r *apiv1.ResourceRequest, p *apiv1.Partition) *apiv1.ErrorDetail {
	if v.PartitionNodes(p.Name).Len() < v.PartitionSize(p.Name) {
		return nil
	}
	c := &constraint.Constraint{}
	if r.Constraint != "" {
		parsed, err := constraint.Parse(r.Constraint)
		if err != nil {
			return nil // ValidateSpec says so
		}
		c = parsed
	}
	need, nodes := int(max(shape.Of(r).NodesMin, uint64(c.Least()))), 0
	var areas []fabric.Area
	var together []int
	if len(c.Same) > 0 {
		together = make([]int, len(c.Same))
	}
	seats, fit := c.Seats(), map[string]bool{}
	for number := range v.PartitionNodes(p.Name).All() {
		spec := v.Node(number).Spec
		if !c.Fits(spec.Features) || slices.Contains(r.Exclude, spec.Name) {
			continue
		}
		nodes, fit[spec.Name] = nodes+1, true
		areas = append(areas, fabric.Area{Place: v.Place(spec), Nodes: 1})
		for i, same := range c.Same {
			if same.Holds(spec.Features) {
				together[i]++
			}
		}
		seats.Take(c.Signature(spec.Features))
	}
	if together != nil {
		nodes = slices.Max(together)
	}
	impossible := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return refuse("RESOURCES_IMPOSSIBLE", "partition "+p.Name, sentence, args...)
	}
	switch segment, switches := int(r.Segment), int(r.Switches); {
	case r.Contiguous && longestRow(v, fit, r.NodeList) < need:
		return impossible("asks for %d nodes side by side; of those that it may have in partition %s at most %d are", need, p.Name, longestRow(v, fit, r.NodeList))
	case r.Contiguous && spanOf(v, r.NodeList) > max(need, int(r.NodesMax), int(r.Ntasks)):
		return impossible("asks for %d nodes side by side; from the first to the last that it names there are %d", need, spanOf(v, r.NodeList))
	case need > nodes:
		return impossible("asks for %d nodes with the features %s; partition %s has %d", need, r.Constraint, p.Name, nodes)
	case seats.Left() > 0:
		return impossible("counts nodes with the features %s; partition %s lacks %d of them", r.Constraint, p.Name, seats.Left())
	case segment > 0 && fabric.MostInSegments(areas, segment) < need:
		return impossible("asks for %d nodes, each %d of them in one block; the blocks of partition %s can hold %d nodes in such segments",
			need, segment, p.Name, fabric.MostInSegments(areas, segment))
	case switches > 0 && fabric.MostAtSwitches(areas, switches) < need:
		return impossible("asks for %d nodes at %d switches; in partition %s so many switches have %d nodes at most", need, switches, p.Name,
			fabric.MostAtSwitches(areas, switches))
	}
	return nil
}

// FewSwitchesUntil is when a job stops waiting for few switches.
func FewSwitchesUntil(v *View, job *apiv1.Job, r *apiv1.ResourceRequest) time.Time {
	from := job.Status.GetSubmitTime().AsTime()
	if begin := job.Spec.BeginTime; begin != nil && begin.AsTime().After(from) {
		from = begin.AsTime()
	}
	most := v.Settings().MaxSwitchWaitS
	if asked := r.GetSwitchesWaitS(); asked > 0 {
		most = min(most, asked)
	}
	return from.Add(time.Duration(most) * time.Second)
}

// checkGang checks that the nodes of a placement are what the job asks for, each component's by themselves.
func (m *Machine) checkGang(p *logv1.Place, job *apiv1.Job) *apiv1.ErrorDetail {
	if m.s.Level() < level.Constraints {
		return nil
	}
	components := shape.Components(job.Spec.Resources)
	nodes := make([][]*apiv1.NodeSpec, len(components))
	for _, g := range p.Placement.Groups {
		if int(g.Component) >= len(components) {
			return refuse("PLACEMENT_INVALID", jobSubject(job.Id), "the placement of job %d has nodes for component %d; it has %d components",
				job.Id, g.Component, len(components))
		}
		for _, n := range g.Nodes {
			node := m.s.Node(n).Spec
			if err := checkNodeMinimums(components[g.Component], node, g); err != nil {
				return refuse("PLACEMENT_UNASKED", jobSubject(job.Id), "the placement of job %d %s", job.Id, err.Error())
			}
			nodes[g.Component] = append(nodes[g.Component], node)
		}
	}
	for i, r := range components {
		if len(nodes[i]) == 0 {
			return refuse("PLACEMENT_INVALID", jobSubject(job.Id), "the placement of job %d has no node for component %d", job.Id, i)
		}
		if err := m.asked(job, r, nodes[i]); err != nil {
			return refuse("PLACEMENT_UNASKED", jobSubject(job.Id), "the placement of job %d %s", job.Id, err.Error())
		}
	}
	return nil
}

// asked says what nodes are not that a request asks them to be.
func (m *Machine) asked(job *apiv1.Job, r *apiv1.ResourceRequest, nodes []*apiv1.NodeSpec) error {
	names := make(map[string]bool, len(nodes))
	features, places := make([][]string, len(nodes)), make([]fabric.Place, len(nodes))
	for i, n := range nodes {
		names[n.Name], features[i], places[i] = true, n.Features, m.s.Place(n)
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
	if r.GetSwitches() > 0 && m.now().AsTime().Before(FewSwitchesUntil(&m.s.View, job, r)) {
		if err := fabric.CheckSwitches(places, int(r.Switches)); err != nil {
			return err
		}
	}
	if r.GetContiguous() {
		return m.sideBySide(names)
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

// sideBySide checks that no other node is between these in the order of names.
func (m *Machine) sideBySide(names map[string]bool) error {
	row := slices.SortedFunc(maps.Keys(names), notation.Compare)
	if between := spanOf(&m.s.View, row); between != len(row) {
		return fmt.Errorf("has %d of the %d nodes from %s to %s, where nodes side by side are asked for", len(row), between, row[0], row[len(row)-1])
	}
	return nil
}

// exclusiveOn reports whether a placed job has one of its nodes for itself.
func (m *Machine) exclusiveOn(job *apiv1.Job, node uint32) bool {
	if job == nil {
		return false
	}
	if m.s.Partition(job.Status.Partition).GetExclusive() {
		return true
	}
	components := job.Spec.Resources.GetComponents()
	if len(components) == 0 {
		return job.Spec.Resources.GetExclusive()
	}
	for _, g := range m.s.Attempt(job.Id, job.Status.Attempt).GetPlacement().GetGroups() {
		if slices.Contains(g.Nodes, node) {
			return int(g.Component) < len(components) && components[g.Component].GetExclusive()
		}
	}
	return false
}
