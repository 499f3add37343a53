package runner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/internal/supervisors"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run"
)

// PingTimeouts bound the silence of a supervisor.
type PingTimeouts struct {
	// Interval is the silence after which the supervisor is pinged.
	Interval time.Duration
	// Response is how long it may take to answer; AfterContinue is the same once it has been sent SIGCONT.
	Response, AfterContinue time.Duration
}

// DefaultPingTimeouts are those of an agent. A supervisor that stays silent is killed, because it enforces no limits.
var DefaultPingTimeouts = PingTimeouts{Interval: 10 * time.Second, Response: commandTimeout, AfterContinue: time.Minute}

// liveness detects a supervisor that hangs. The goroutine that follows the step owns it; it outlasts a reconnection.
type liveness struct {
	timeouts PingTimeouts
	now      func() time.Duration
	// lastHeard is 0 until the first connection.
	lastHeard time.Duration
}

func (l *liveness) noteHeard() { l.lastHeard = l.now() }

func (l *liveness) silence() time.Duration {
	if l.lastHeard == 0 {
		l.noteHeard()
	}
	return l.now() - l.lastHeard
}

// untilNextPing is negative if a ping is overdue.
func (l *liveness) untilNextPing() time.Duration { return l.timeouts.Interval - l.silence() }

// ping returns false if the supervisor does not answer in time. A closed connection is no hang: the caller reconnects.
func (l *liveness) ping(ctx context.Context, handle *run.Handle, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := handle.Ping(ctx)
	if err == nil {
		l.noteHeard()
	}
	return err == nil || errors.Is(err, run.ErrClosed)
}

// checkLiveness pings a silent supervisor. One that does not answer may have been stopped, so it gets SIGCONT. If that does not help
// it is killed, and its step with it: a step must not run while nothing enforces its time limit and deadline.
func (r *Runner) checkLiveness(ctx context.Context, handle *run.Handle, live *liveness) {
	if live.untilNextPing() > 0 || live.ping(ctx, handle, live.timeouts.Response) || ctx.Err() != nil {
		return
	}
	continued, err := supervisors.Signal(r.step.Dir, unix.SIGCONT)
	if r.owner.Phase() == reconcile.PhasePreparing { // it answers once it is ready, which the prepare timeout bounds
		live.noteHeard()
		return
	}
	r.cfg.Log.Warn("a supervisor is not responding; sending SIGCONT in case it was stopped", "step", r.label,
		"processes", continued, "silent_for", live.silence().Round(time.Millisecond), "err", err)
	if live.ping(ctx, handle, live.timeouts.AfterContinue) || ctx.Err() != nil {
		return
	}
	silence := live.silence().Round(time.Second)
	killed, err := supervisors.Kill(r.step.Dir)
	r.cfg.Log.Error("a supervisor is still not responding; killing it and the step's processes", "step", r.label,
		"killed", killed, "silent_for", silence, "err", err)
	r.hangMessage = fmt.Sprintf("The supervisor of this step did not answer for %v, even after SIGCONT; it and the step's processes were killed.", silence)
	_ = handle.Close() // its last state is in the result file, if there is one
}
