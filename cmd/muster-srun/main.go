// muster-srun is the part of the Slurm-named commands that makes network connections. muster-slurm runs it for srun, salloc and the
// other commands that talk to nodes, and for calls that the local agent does not forward.
package main

import (
	"os"

	"github.com/muster-hpc/muster/cmd/internal/slurm"
)

func main() { os.Exit(slurm.Main(os.Args)) }
