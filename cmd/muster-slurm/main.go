// muster-slurm is all of Slurm's commands that Muster speaks: it goes by the name with which it is called (sbatch, srun, squeue, …),
// or by its first argument. It is kept small, and hands the commands that talk to nodes over to muster-srun.
package main

import (
	"os"

	"github.com/muster-hpc/muster/cmd/internal/slurm/quick"
)

func main() { os.Exit(quick.Main(os.Args)) }
