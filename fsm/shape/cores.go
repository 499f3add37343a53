package shape

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/wiring"
)

// CoresOf tells which CPUs of a node share a core. Numbers that do not divide its CPUs count as not told.
func CoresOf(spec *apiv1.NodeSpec) wiring.Cores {
	threads, stride := uint64(spec.GetThreadsPerCore()), uint64(spec.GetThreadStride())
	if threads < 2 || uint64(spec.GetCpus())%(threads*max(stride, 1)) != 0 {
		return wiring.Cores{Threads: 1}
	}
	return wiring.Cores{Threads: int(threads), Stride: int(stride)}
}

// threadsOn is how many CPUs of a node one of the part takes.
func (w *want) threadsOn(n *node) uint64 {
	if w.r.GetOneThreadPerCore() {
		return uint64(CoresOf(n.share.Spec).Threads)
	}
	return 1
}

// cpusOf counts the free CPUs of a node as the part does. A job that did not ask for cores may have only some threads of its last.
func (w *want) cpusOf(n *node) uint64 { return (Count(n.cpus) + w.threadsOn(n) - 1) / w.threadsOn(n) }

// cpuWord is what sentences call the CPUs of the part.
func (w *want) cpuWord() string {
	if w.r.GetOneThreadPerCore() {
		return "cores"
	}
	return "CPUs"
}
