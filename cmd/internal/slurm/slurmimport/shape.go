package slurmimport

import (
	"cmp"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/slurm/partition"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// readShape returns what a node's line says of its hardware, with Slurm's defaults of 1 CPU and 1 MiB.
func (im *importer) readShape(n *node) *apiv1.NodeShape {
	factor := func(keys ...string) uint32 { return max(1, im.number(n.line.take(keys...))) }
	threads := factor("ThreadsPerCore")
	sockets := cmp.Or(im.number(n.line.take("Sockets")), factor("Boards")*factor("SocketsPerBoard"))
	shape := &apiv1.NodeShape{
		Cpus:      cmp.Or(im.number(n.line.take("CPUs", "Procs")), sockets*factor("CoresPerSocket")*threads),
		MemoryMb:  1,
		TmpDiskMb: uint64(im.number(n.line.take("TmpDisk"))),
		Features:  value.Items(n.options.Features),
	}
	if threads > 1 && !n.options.CoresAsCPUs && shape.Cpus%threads == 0 {
		shape.ThreadsPerCore = threads
	}
	if mb, err := config.ParseMemory(n.options.RealMemory); err == nil {
		shape.MemoryMb = mb
	}
	im.addGPUs(shape, n.line.find("Gres"))
	for _, option := range n.options.Gres { // NAME[:TYPE]=COUNT[:FILES]
		resource, amount, _ := strings.Cut(option, "=")
		name, kind, _ := strings.Cut(resource, ":")
		countText, _, _ := strings.Cut(amount, ":")
		if count, err := partition.ParseNumber(countText); err == nil {
			shape.Gres = append(shape.Gres, &apiv1.ShapeGres{Name: name, Type: kind, Count: count})
		}
	}
	return shape
}

func (im *importer) addGPUs(shape *apiv1.NodeShape, gres *field) {
	for entry := range strings.SplitSeq(gres.text(), ",") {
		name, kind, countText := splitGres(entry)
		count, err := partition.ParseNumber(countText)
		switch {
		case !strings.EqualFold(name, "gpu") || err != nil || count == 0:
		case shape.Gpus > 0 && !strings.EqualFold(kind, shape.GpuType):
			im.note(Changed, gres, "a pool's shape has one type of GPU; the others are used only while the node is up")
		default:
			shape.Gpus, shape.GpuType = shape.Gpus+count, strings.ToLower(kind)
		}
	}
}
