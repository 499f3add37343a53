package srun

import (
	"context"
	"os/exec"
	"strconv"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// runProgram runs --prolog or --epilog on this host, with the command as its arguments. A failure is said, and changes nothing.
func (r *run) runProgram(ctx context.Context, what, path string, step *apiv1.Step) {
	if path == "" {
		return
	}
	cmd := exec.CommandContext(ctx, path, r.spec.GetArgs()...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = r.s.Dir, r.s.Environ, r.s.Stdout, r.s.Stderr
	if r.job != 0 {
		cmd.Env = append(cmd.Env, "SLURM_JOB_ID="+strconv.FormatUint(uint64(r.job), 10))
	}
	if step != nil {
		cmd.Env = append(cmd.Env, "SLURM_JOB_ID="+strconv.FormatUint(uint64(step.GetJobId()), 10), "SLURM_STEP_ID="+strconv.FormatUint(uint64(step.GetId()), 10))
	}
	if err := cmd.Run(); err != nil {
		r.s.Errorf("--%s=%s: %v", what, path, err)
	}
}
