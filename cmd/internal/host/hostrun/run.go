package hostrun

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of calls to the cluster.
const (
	// attemptTimeout bounds one attempt of a step. It covers a join that tries several controllers.
	attemptTimeout = 30 * time.Second
	// retryPause is the time between two attempts. A step is retried until the host is stopped, because pods start in any order.
	retryPause = time.Second
)

// generatedMarker, in the configuration directory, says that the files beside it may be replaced.
const generatedMarker = ".generated"

// Options are what every role has.
type Options struct {
	Settings hostctl.Settings
	// ProbePort serves /healthz and /readyz.
	ProbePort uint16
	Log       *slog.Logger
}

// runner is one run of a host.
type runner struct {
	host     *hostctl.Host
	settings hostctl.Settings
	log      *slog.Logger
	probes   *probes

	daemons []*daemon
	// unlockForeground is nil until the first daemon starts.
	unlockForeground func()
	// alive ends when a daemon exits, with that as its cause. Unlike a role's context, it outlasts SIGTERM.
	alive context.Context
	fail  context.CancelCauseFunc
	// background has the goroutines of a role. They end with the role's context.
	background sync.WaitGroup
}

// run serves the probes, calls role, and stops the daemons when role returns. The context of role ends when ctx does or a
// daemon exits.
func run(ctx context.Context, host *hostctl.Host, o Options, role func(context.Context, *runner) error) error {
	if err := o.Settings.Complete(); err != nil {
		return err
	}
	syscall.Umask(0o022) // users must reach the socket; secrets get modes of their own
	r := &runner{host: host, settings: o.Settings, log: o.Log.With("host", o.Settings.Name), probes: newProbes()}
	stopProbes, err := r.probes.serve(o.Settings.BindAddress, o.ProbePort)
	if err != nil {
		return err
	}
	defer stopProbes()

	r.alive, r.fail = context.WithCancelCause(context.WithoutCancel(ctx))
	defer r.fail(nil)
	running, stop := context.WithCancel(ctx)
	context.AfterFunc(r.alive, stop)
	err = role(running, r)
	stop()
	r.probes.markStopping()
	r.background.Wait()
	daemonFailure := context.Cause(r.alive)
	r.stopDaemons()
	switch {
	case ctx.Err() != nil:
		return nil
	case daemonFailure != nil:
		return daemonFailure
	default:
		return err
	}
}

// writeConfigs replaces the daemons' configuration files, so that a changed flag takes effect. It refuses to replace those of
// `muster init`, `muster join` or an operator.
func (r *runner) writeConfigs(ctx context.Context, daemons ...hostctl.Daemon) error {
	marker := filepath.Join(r.host.Layout.ConfigDir(), generatedMarker)
	existing := r.host.Configured()
	if len(existing) > 0 && !exists(marker) {
		return fmt.Errorf("%s exists, and `muster host run` would replace it: use `muster host start` on this host, or remove the file "+
			"and give its options with --%s-option", r.host.ConfigPath(existing[0]), existing[0])
	}
	if err := r.host.MakeDirs(); err != nil {
		return err
	}
	if err := r.protectDirs(); err != nil {
		return err
	}
	if err := os.WriteFile(marker, nil, 0o644); err != nil {
		return fmt.Errorf("%w; mount a writable volume at %s", err, r.host.Layout.ConfigDir())
	}
	for _, d := range existing {
		if err := os.Remove(r.host.ConfigPath(d)); err != nil {
			return err
		}
	}
	for _, d := range daemons {
		if err := r.host.WriteConfig(ctx, d, r.settings); err != nil {
			return err
		}
	}
	return nil
}

// protectDirs takes write access away from other users. The kubelet gives an emptyDir the mode 0777, with which a job could
// replace the agent's socket or state.
func (r *runner) protectDirs() error {
	layout := r.host.Layout
	for _, dir := range []string{layout.ConfigDir(), layout.RunDir(), filepath.Dir(layout.AgentDir())} {
		info, err := os.Stat(dir)
		if err != nil {
			return err
		}
		if info.Mode().Perm()&0o022 == 0 {
			continue
		}
		// Without root the volume has another owner, and no process runs as another user.
		if err := os.Chmod(dir, 0o755); err != nil && os.Geteuid() == 0 {
			return fmt.Errorf("protect %s from other users: %w", dir, err)
		}
	}
	return nil
}

// finalError is a failure that another attempt cannot change.
type finalError struct{ error }

// retry repeats attempt until it succeeds, returns a finalError or ctx ends. It logs each new obstacle once.
func (r *runner) retry(ctx context.Context, goal string, attempt func(context.Context) error) error {
	for logged := ""; ; {
		trying, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := attempt(trying)
		cancel()
		var final finalError
		switch {
		case err == nil:
			return nil
		case errors.As(err, &final):
			return final.error
		case ctx.Err() != nil:
			return ctx.Err()
		}
		if obstacle := errdetail.Sentence(err); obstacle != logged {
			logged = obstacle
			r.log.Info("waiting to "+goal, "obstacle", obstacle)
		}
		if !wake.Sleep(ctx, retryPause) {
			return ctx.Err()
		}
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
