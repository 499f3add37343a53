// Package lazyproto lets a program put off building the API's protobuf descriptors until it first uses protobuf reflection.
//
// Building them takes a fifth of the CPU time of sbatch or sinfo, which usually need none: they encode with package tagcodec.
// `make generate` runs rewrite.sh, which makes the generated code of muster.api.v1 call this package.
//
// Invariant: every program but muster-slurm registers all descriptors during initialisation, as generated code always does.
package lazyproto

import (
	"sync"
	_ "unsafe" // for go:linkname
)

// isEnabled is set by the linker from a variable of cmd/muster-slurm, so it holds before any package is initialised.
//
//go:linkname isEnabled
var isEnabled bool

var (
	pending []func()
	loaded  sync.Once
)

// Register runs the initialiser of one generated file, now or at Load. It is called during initialisation only.
func Register(initFile func()) {
	if isEnabled {
		pending = append(pending, initFile)
	} else {
		initFile()
	}
}

// Load runs the initialisers that were put off. Generated code calls it before it uses a descriptor.
func Load() {
	if isEnabled {
		loaded.Do(runPending)
	}
}

func runPending() {
	for _, initFile := range pending {
		initFile()
	}
}
