package serve

import (
	"context"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/run"
)

// launcherGone is for how long a step's launcher may be away before the standard input of its tasks ends; a row of docs/limits.md.
// A live srun reconnects within a second.
const launcherGone = 20 * time.Second

type stepKey struct{ job, attempt, step uint32 }

// launchers knows whether those who began steps are there. Tasks that read what a killed srun was to send would wait for ever.
type launchers struct {
	host   Host
	log    *slog.Logger
	warned sync.Once

	mu sync.Mutex
	of map[stepKey]*launcher
}

// inputCutListener is a Host that wants to know when a step's input is closed early, and whether the launcher had more.
type inputCutListener interface {
	NoteInputCut(ctx context.Context, job, attempt, step uint32, hadMore bool)
}

type launcher struct {
	connections int
	// away fires when there was none for too long; cut tells that it did.
	away *time.Timer
	cut  bool
	// hadMore is set when input was refused after the cut, and toldMore when the host was told so.
	hadMore, toldMore bool
	// delivered is set when the launcher was sent all output of the step.
	delivered bool
}

// attach counts a connection of a step's launcher until detach is called, which is told whether all output was sent.
func (l *launchers) attach(key stepKey) (detach func(delivered bool)) {
	defer l.tellLostInput(key)
	l.mu.Lock()
	defer l.mu.Unlock()
	one := l.of[key]
	if one == nil {
		one = &launcher{}
		one.away = time.AfterFunc(launcherGone, func() { l.gone(key, one) })
		l.of[key] = one
	}
	one.away.Stop()
	one.connections++
	return func(delivered bool) {
		l.mu.Lock()
		defer l.mu.Unlock()
		one.delivered = delivered
		if one.connections--; one.connections == 0 {
			one.away.Reset(launcherGone)
		}
	}
}

// gone ends the input of a step, again and again until the step is over and forgotten here.
func (l *launchers) gone(key stepKey, one *launcher) {
	step, known := l.host.Step(key.job, key.attempt, key.step)
	l.mu.Lock()
	away, over, delivered := one.connections == 0, !known || step.Over, one.delivered
	// The tasks may have taken the early end for the real one and succeeded. A launcher that returns for their output must learn of it.
	awaitsLauncher := known && one.cut && !delivered
	if away && over && !awaitsLauncher {
		delete(l.of, key)
	} else if away {
		one.cut = true
		one.away.Reset(launcherGone)
	}
	l.mu.Unlock()
	if away && over && delivered {
		l.forgetAllButEnds(step)
	} else if away && !over {
		ctx, cancel := context.WithTimeout(context.Background(), launcherGone)
		defer cancel()
		if listener, ok := l.host.(inputCutListener); ok {
			listener.NoteInputCut(ctx, key.job, key.attempt, key.step, false)
		}
		_, _ = l.host.Input(ctx, key.job, key.attempt, key.step, 0, nil, true) // It is tried again.
	}
}

// refusesInput reports whether the input of a step was ended for want of its launcher. The caller has more.
func (l *launchers) refusesInput(key stepKey) bool {
	defer l.tellLostInput(key)
	l.mu.Lock()
	defer l.mu.Unlock()
	one := l.of[key]
	if one == nil || !one.cut {
		return false
	}
	one.hadMore = true
	return true
}

// tellLostInput tells the host, once, that input was refused. It waits for the launcher's return, because sattach sends input too.
func (l *launchers) tellLostInput(key stepKey) {
	l.mu.Lock()
	one := l.of[key]
	isDue := one != nil && one.hadMore && one.connections > 0 && !one.toldMore
	if isDue {
		one.toldMore = true
	}
	l.mu.Unlock()
	if listener, ok := l.host.(inputCutListener); ok && isDue {
		ctx, cancel := context.WithTimeout(context.Background(), launcherGone)
		defer cancel()
		listener.NoteInputCut(ctx, key.job, key.attempt, key.step, true)
	}
}

// forget gives back the space of a spool file up to an offset.
func (l *launchers) forget(path string, until int64) {
	if err := run.ForgetSpool(path, until); err != nil {
		l.warned.Do(func() {
			l.log.Warn("could not remove delivered output from the disk", "file", path, "err", err)
		})
	}
}

// forgetAllButEnds does so for a step that is over, up to the last piece of each stream, if the disk is nearly full.
func (l *launchers) forgetAllButEnds(step Step) {
	for _, t := range step.Tasks {
		for _, stream := range []Stream{t.Stdout, t.Stderr} {
			if !stream.Spool {
				continue
			}
			if info, err := os.Stat(stream.Path); err == nil && run.NearlyFull(stream.Path) {
				l.forget(stream.Path, info.Size()-maxPiece)
			}
		}
	}
}
