package stacks

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/internal/inside"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// runInside runs a command where a process of the job runs: as its user, and in its cgroup and its container.
func (r Request) runInside(ctx context.Context, p process, command ...string) (string, error) {
	at := slices.IndexFunc(r.Steps, func(s usage.Step) bool { return s.ID == p.task.StepId })
	if at < 0 {
		return "", errors.New("the step has ended")
	}
	step, output := r.Steps[at], &subprocess.Head{Limit: maxOutput}
	cmd := inside.Command{PID: int(p.pid), User: r.User, Args: command, Stdout: output}
	cookie := step.Cookie
	if step.Cgroup == nil { // The supervisor then ends only its own descendants.
		cookie = rand.Text()
		defer killLeftovers(ctx, cookie)
	} else {
		cmd.Attach = step.Cgroup.FindTask(p.task.Rank).Attach
	}
	cmd.Env = []string{"PATH=" + p.lookup("PATH"), run.CookieVariable + "=" + cookie}
	if err := cmd.Run(ctx); err != nil {
		return "", err
	}
	return output.String(), nil
}

func killLeftovers(ctx context.Context, cookie string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = run.KillLeftovers(ctx, cookie) // It sends SIGKILL even if ctx has ended, and nothing more can be done.
}
