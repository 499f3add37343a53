package admission

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/gang"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/constraint"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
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
func checkAsked(v *state.View, r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	if v.Level() < level.Constraints {
		return nil
	}
	for i, c := range r.GetComponents() {
		refusal := CheckRequest(c)
		if refusal == nil {
			refusal = checkAsked(v, c)
		}
		if len(c.Components) > 0 || len(c.Licenses) > 0 {
			refusal = txn.Refuse("REQUEST_INVALID", "components", "has components or licences of its own; only the job has them")
		}
		if refusal != nil {
			refusal.Sentence = fmt.Sprintf("component %d %s", i, refusal.Sentence)
			return refusal
		}
	}
	if n := len(r.GetComponents()); n > maxComponents {
		return txn.Refuse("TOO_MANY", "components", "has %d components; at most %d are possible", n, maxComponents)
	} else if n > 0 {
		rest := &apiv1.ResourceRequest{Components: r.Components, Licenses: r.Licenses}
		if !proto.Equal(rest, r) {
			return txn.Refuse("REQUEST_INVALID", "components", "asks for something besides its components; each component says what it needs")
		}
	}
	if refusal := cmp.Or(checkConstraint(v, r), checkPreference(r), checkScriptNode(r)); refusal != nil {
		return refusal
	}
	if segment := r.GetSegment(); segment > maxSegment {
		return txn.Refuse("REQUEST_INVALID", "segment", "asks for segments of %d nodes; at most %d are possible", segment, maxSegment)
	}
	if v.Level() >= level.PlannerDecidesFit {
		return checkAmounts(r)
	}
	return estimateSegments(v, r)
}

// checkAmounts refuses amounts that make no sense on any cluster.
func checkAmounts(r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	// The bound also keeps the planner's products of memory and CPUs from overflowing.
	if memory := max(r.GetMemoryPerNodeMb(), r.GetMemoryPerCpuMb(), r.GetMemoryPerGpuMb()); memory > bounds.MaxMemoryMB {
		return txn.Refuse("REQUEST_INVALID", "resources", "asks for %d MiB of memory, more than any node can have; check the unit", memory)
	}
	if r.GetGpusPerNode() == 0 || r.GetNtasks() == 0 {
		return nil
	}
	if nodes := r.GetGpusTotal() / r.GetGpusPerNode(); nodes > r.GetNtasks() {
		return txn.Refuse("REQUEST_INVALID", "resources", "--gpus=%d with --gpus-per-node=%d takes %d nodes, but --ntasks=%d leaves some without a task; "+
			"raise --ntasks or lower --gpus", r.GetGpusTotal(), r.GetGpusPerNode(), nodes, r.GetNtasks())
	}
	return nil
}

func checkConstraint(v *state.View, r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	if r.GetConstraint() == "" {
		return nil
	}
	invalid := func(why string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("CONSTRAINT_INVALID", "constraint", why, args...)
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
		refusal := invalid("asks for at most %d nodes, and counts %d in %s", need.NodesMax, c.Least(), r.Constraint)
		if v.Level() >= level.ScriptNodes { // The expression is valid.
			refusal.Reason = "RESOURCES_IMPOSSIBLE"
		}
		return refusal
	case v.NodeCount() == 0 || !allJoined(v):
		return nil // nobody knows what the others have
	}
	for _, name := range c.Features() {
		if !v.HasFeature(name) && !isFeatureOfAPool(v, name) {
			have := "nodes have no features at all"
			if names := v.Features(featuresNamed); len(names) > 0 {
				have = "there are " + strings.Join(names, ", ")
			}
			return txn.Refuse("FEATURE_UNKNOWN", "feature "+name, "no node has the feature %s; %s", name, have)
		}
	}
	return nil
}

// allJoined tells whether every node that a partition names has joined.
func allJoined(v *state.View) bool {
	return !slices.ContainsFunc(v.Configuration().GetPartitions(), func(p *apiv1.Partition) bool {
		return v.PartitionNodes(p.Name).Len() < v.PartitionSize(p.Name)
	})
}

// CheckReach makes the checks of a submission that servers make and Apply does not: a heterogeneous job has no spare nodes, and
// the time limit fits into the job's reservation. Below level.PlannerDecidesFit it also estimates whether a partition has enough nodes
// with the features and the topology that the job asks for; from that level on only the planner judges this.
func CheckReach(v *state.View, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	partitions, refusal := records.CandidatePartitions(v, spec)
	if refusal != nil || v.Level() < level.Constraints {
		return refusal
	}
	if v.Level() >= level.PlannerDecidesFit {
		return cmp.Or(checkSpares(v, spec), checkReservationTimes(v, spec, partitions))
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
			first = cmp.Or(first, why)
		}
		if first != nil {
			return first
		}
	}
	return nil
}

func checkReach(v *state.View, r *apiv1.ResourceRequest, p *apiv1.Partition) *apiv1.ErrorDetail {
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
		return txn.Refuse("RESOURCES_IMPOSSIBLE", "partition "+p.Name, sentence, args...)
	}
	switch segment, switches := int(r.Segment), int(r.Switches); {
	case r.Contiguous && longestRow(v, fit, r.NodeList) < need:
		return impossible("asks for %d nodes side by side; of those that it may have in partition %s at most %d are", need, p.Name, longestRow(v, fit, r.NodeList))
	case r.Contiguous && gang.SpanOf(v, r.NodeList) > max(need, int(r.NodesMax), int(r.Ntasks)):
		return impossible("asks for %d nodes side by side; from the first to the last that it names there are %d", need, gang.SpanOf(v, r.NodeList))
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

// checkPreference checks the form of the preferred features. Features that no node has are no reason to refuse a job.
func checkPreference(r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	if r.GetPrefer() == "" {
		return nil
	}
	if _, err := constraint.Parse(r.Prefer); err != nil {
		return txn.Refuse("CONSTRAINT_INVALID", "prefer", "the list of preferred features %s", err.Error())
	}
	return nil
}

// isFeatureOfAPool reports whether a pool's shape has a feature. While all its machines are outdated, no node has that feature.
func isFeatureOfAPool(v *state.View, feature string) bool {
	hasFeature := func(config *apiv1.NodePool) bool { return slices.Contains(config.Shape.Features, feature) }
	return slices.ContainsFunc(v.Configuration().GetNodePools(), hasFeature)
}

// checkScriptNode refuses a choice of the script's node in a job whose order of nodes has a meaning already.
func checkScriptNode(r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	if r.GetBatchConstraint() == "" {
		return nil
	}
	c, err := constraint.Parse(r.BatchConstraint)
	switch {
	case err != nil:
		return txn.Refuse("CONSTRAINT_INVALID", "batch", "the features of the script's node %s", err.Error())
	case len(c.Counts) > 0 || r.Segment > 0 || len(r.TaskNodes) > 0:
		return txn.Refuse("CONSTRAINT_INVALID", "batch", "--batch takes no counts, and excludes --segment and the arbitrary distribution")
	}
	return nil
}
