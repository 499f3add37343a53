package srun

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/sbcast"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
)

// broadcast copies the program to the job's nodes for --bcast, and makes the step run the copy. It returns sbcast's exit code.
func (r *run) broadcast(ctx context.Context) int {
	program := r.spec.Args[0]
	if found, err := exec.LookPath(program); err == nil && !strings.Contains(program, "/") {
		program = found
	}
	dest := r.options.Text("bcast")
	if dest == "" || strings.HasSuffix(dest, "/") {
		id := r.s.RequestID() // Its random end tells apart the steps of one job.
		dest += fmt.Sprintf("slurm_bcast_%d.%s_%s", r.job, id[max(len(id)-8, 0):], filepath.Base(program))
	}
	dest = submit.Absolute(r.spec.WorkDir, dest)
	defer func(own []string) { r.s.Args = own }(r.s.Args)
	r.s.Args = []string{"--force", "--preserve", fmt.Sprint("--jobid=", r.job), "--", program, dest}
	r.spec.Args = append([]string{dest}, r.spec.Args[1:]...)
	return sbcast.Run(ctx, r.s)
}
