// muster-slurm is all of Slurm's commands that Muster speaks: it goes by the name with which it is called (sbatch, srun, squeue, …),
// or by its first argument. It is kept small, and hands the commands that talk to nodes over to muster-srun.
package main

import (
	"os"
	_ "unsafe" // for go:linkname

	"github.com/muster-hpc/muster/cmd/internal/slurm/quick"
)

// hasLazyDescriptors saves a fifth of the program's start. In return, it must not read a File_ variable of the API or protobuf's
// global registries, nor link other generated code that imports the API. e2e/architecture checks that.
//
//go:linkname hasLazyDescriptors github.com/muster-hpc/muster/proto/internal/lazyproto.isEnabled
var hasLazyDescriptors = true

func main() { os.Exit(quick.Main(os.Args)) }
