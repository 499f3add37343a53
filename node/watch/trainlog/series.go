package trainlog

// series follows the counters of one kind.
type series struct {
	last counter
	// reported is the position at the last summary. A monitor that repeats the end of a log rises to it again and again.
	reported    position
	hasReported bool
	// isTraining is set once the counter has risen beside a loss.
	isTraining bool
	// spansEpochs is set once the count has gone on into another epoch.
	spansEpochs bool
	// hasRestarted is set once the count has begun anew, with an epoch or with another training.
	hasRestarted bool
}

// advance takes in the next counter, and reports whether it has risen.
func (s *series) advance(c counter, isKnownFormat bool) bool {
	last := s.last
	s.last = c
	if last.kind == noCounter {
		s.isTraining = isKnownFormat
		return isKnownFormat
	}
	if c.epoch > last.epoch {
		s.spansEpochs = c.count > last.count
	}
	if s.isTraining && beginsAnew(c.count, last.count) {
		s.hasRestarted = true
	}
	hasRisen := c.isAfter(last.position)
	s.isTraining = s.isTraining || hasRisen
	return hasRisen
}

func (s *series) isWithinEpoch() bool {
	return s.last.mayRestartWithEpoch() && !s.spansEpochs
}

// globalStep returns the last count if checkpoints are numbered by it, and otherwise 0.
func (s *series) globalStep() uint64 {
	if s.last.kind < countsIterations || s.isWithinEpoch() {
		return 0
	}
	return s.last.count
}

// shownStep is more lenient than globalStep, because no checkpoint depends on it.
func (s *series) shownStep() uint64 {
	isFirstEpoch := s.last.epoch <= 1 && !s.hasRestarted
	if s.last.kind < countsUnnamed || s.isWithinEpoch() && !isFirstEpoch {
		return 0
	}
	return s.last.count
}
