package gpuwatch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// readyPatience is the time that the driver and the NVLink fabric get after a boot or a reset. A fabric often takes 90 s.
	readyPatience = 5 * time.Minute
	readyInterval = 5 * time.Second
)

// mayBeStarting reports whether a finding is a failure that sound GPUs also show while their driver or their fabric starts.
func mayBeStarting(f gpu.Finding) bool {
	codes := []string{gpu.CodeDriverUnknown, gpu.CodeFabric, gpu.CodeFabricHealth, gpu.CodeLinksDown}
	return f.Severity == gpu.SeverityFailed && slices.Contains(codes, f.Code)
}

// TestAfterRepair waits for the driver and the fabric, and then runs the checks. It fails without a new reading of the GPUs.
// A fabric that stays down is a condition, by which the controllers fail the test.
func (w *Watcher) TestAfterRepair(ctx context.Context, runChecks func() error) error {
	if w.canRead() {
		w.isTesting.Store(true)
		defer w.resumed.Notify() // A drained node's probe is paused again.
		defer w.isTesting.Store(false)
		if err := w.awaitReady(ctx); err != nil {
			return err
		}
	}
	return runChecks()
}

func (w *Watcher) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyPatience)
	defer cancel()
	old := w.cfg.Monitor.Readings()
	for ctx.Err() == nil {
		w.read(ctx)
		if w.cfg.Monitor.Readings() != old && !slices.ContainsFunc(w.cfg.Monitor.Health(), mayBeStarting) {
			return nil
		}
		wake.Sleep(ctx, readyInterval)
	}
	if w.cfg.Monitor.Readings() != old {
		return nil
	}
	why := "the probe does not answer"
	for _, f := range w.cfg.Monitor.Health() {
		if f.UUID == "" && f.Verdict >= gpu.Unknown {
			why = f.Reason
		}
	}
	return fmt.Errorf("the GPUs could not be read within %v: %s", readyPatience, why)
}
