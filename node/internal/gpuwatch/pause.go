package gpuwatch

// The driver refuses to reset a GPU that any program has open, the probe included.

// pauser is a Monitor that can let go of the GPUs.
type pauser interface{ Pause() (resume func()) }

func (w *Watcher) pause() (resume func()) {
	if p, canPause := w.cfg.Monitor.(pauser); canPause {
		return p.Pause()
	}
	return func() {}
}

// followDrain stops the probe while an operator has the node drained and neither a step nor a test runs.
func (w *Watcher) followDrain() {
	isIdle := func() bool { return len(w.cfg.LiveCookies()) == 0 && !w.isTesting.Load() }
	switch isInMaintenance := w.drain.isDrained() && w.cfg.Monitor.Readings() != nil && isIdle(); {
	case isInMaintenance && w.resumeProbe == nil:
		w.cfg.Log.Info("the node is drained and idle; GPUs are not monitored until it is resumed")
		w.resumeProbe = w.pause()
	case !isInMaintenance && w.resumeProbe != nil:
		w.resumeProbe()
		w.resumeProbe = nil
	}
}

// Repair runs a repair while the probe is stopped. If it succeeds, the GPUs' errors are forgotten; the probe finds a lasting fault again.
func (w *Watcher) Repair(run func() error) error {
	defer w.pause()()
	if err := run(); err != nil || w.cfg.Monitor == nil {
		return err
	}
	for _, f := range w.cfg.Monitor.Health() {
		if f.UUID != "" {
			w.cfg.Monitor.Forget(f.UUID)
		}
	}
	return nil
}
