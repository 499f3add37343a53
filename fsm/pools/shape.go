package pools

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/proto/inventory"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ShapeSpec returns the specification of a node that is not up.
func ShapeSpec(shape *apiv1.NodeShape, name string) *apiv1.NodeSpec {
	threads := max(1, shape.ThreadsPerCore)
	spec := &apiv1.NodeSpec{
		Name: name, Cpus: shape.Cpus, MemoryMb: shape.MemoryMb, Declared: true,
		Sockets: 1, CoresPerSocket: shape.Cpus / threads, ThreadsPerCore: threads,
		Features: shape.Features, Block: shape.Block, TmpDiskMb: shape.TmpDiskMb, RunsContainers: proto.Bool(shape.RunsContainers),
	}
	if threads > 1 {
		spec.ThreadStride = 1
	}
	for index := range shape.Gpus {
		spec.Gpus = append(spec.Gpus, &apiv1.Gpu{Index: index, Type: shape.GpuType, Numa: -1})
	}
	for _, g := range shape.Gres {
		spec.Gres = append(spec.Gres, &apiv1.Gres{Name: g.Name, Type: g.Type, Count: g.Count})
	}
	return spec
}

// CompleteSpec returns a machine's specification with the shape's features and block, which no agent can detect. Memory that is
// within the tolerance of the shape's counts as the shape's, so that the job for which the machine was requested fits.
func CompleteSpec(shape *apiv1.NodeShape, reported *apiv1.NodeSpec) *apiv1.NodeSpec {
	spec := proto.CloneOf(reported)
	for _, feature := range shape.Features {
		if !slices.Contains(spec.Features, feature) {
			spec.Features = append(spec.Features, feature)
		}
	}
	spec.Block = cmp.Or(spec.Block, shape.Block)
	if spec.MemoryMb*100 >= shape.MemoryMb*(100-inventory.MemoryTolerancePercent) {
		spec.MemoryMb = max(spec.MemoryMb, shape.MemoryMb)
	}
	return spec
}

// IsOutdated reports whether a machine that joined under another shape lacks something of this one.
func IsOutdated(shape *apiv1.NodeShape, spec *apiv1.NodeSpec) bool {
	lacksFeature := slices.ContainsFunc(shape.Features, func(feature string) bool { return !slices.Contains(spec.Features, feature) })
	lacksBlock := shape.Block != "" && spec.Block == ""
	return lacksFeature || lacksBlock || spec.MemoryMb < shape.MemoryMb || Shortfall(shape, spec) != ""
}

// IsRetired reports whether a change of the configuration has marked a node for release: its name has left the pool, or its
// machine is outdated.
func IsRetired(n *apiv1.Node) bool {
	return n.GetPower().GetReleaseWhenIdle() && n.Power.Cause == apiv1.PowerCause_POWER_CAUSE_IDLE
}

// Shortfall says what a machine lacks of the shape, as "needs 8 CPUs, has 4". It is empty if the machine lacks nothing.
func Shortfall(shape *apiv1.NodeShape, spec *apiv1.NodeSpec) string {
	var parts []string
	expected := inventory.Of(&apiv1.Node{Spec: ShapeSpec(shape, spec.Name)})
	if description, short := inventory.Shortfall(expected, inventory.Of(&apiv1.Node{Spec: spec})); short {
		parts = append(parts, strings.ReplaceAll(description, "had ", "needs "))
	}
	if spec.TmpDiskMb < shape.TmpDiskMb {
		parts = append(parts, fmt.Sprintf("needs %d MiB for temporary files, has %d", shape.TmpDiskMb, spec.TmpDiskMb))
	}
	if shape.RunsContainers && !spec.GetRunsContainers() {
		parts = append(parts, "cannot run containers")
	}
	return strings.Join(parts, "; ")
}
