package trainlog

import "cmp"

// maxStretches bounds what is kept between two calls of TakeStretches. The latest are kept.
const maxStretches = 8

// Stretch is a run of steps in which the counter does not fall.
type Stretch struct {
	// First is its first global step; 0 if that is not known.
	First uint64
	// Extent is how far the training has come with it. IfRepeated takes its place if the same process has counted to that total
	// before, which then is an epoch's.
	Extent, IfRepeated Extent
	// HasFallen is set if its first step is lower than the one before it, so that it may be another process's.
	HasFallen bool
}

// stretches has those that have not been taken.
type stretches struct {
	ended   []Stretch
	current Stretch
	// hasRisen is set once the current one has shown progress.
	hasRisen bool
}

func (x *stretches) takeStep(step uint64, hasRisen bool) {
	x.current.First, x.hasRisen = cmp.Or(x.current.First, step), x.hasRisen || hasRisen
}

// noteFall is called before a series takes in a line.
func (s *Scanner) noteFall(e entry, series *series) {
	if !e.mayRestartWithEpoch() && e.count+maxDisorder < series.last.count {
		s.endStretch()
		s.stretches.current = Stretch{HasFallen: true}
	}
}

func (s *Scanner) endStretch() {
	if x := &s.stretches; x.hasRisen {
		x.current.Extent, x.current.IfRepeated = s.findExtent(false), s.findExtent(s.extent.isRepeated)
		*x = stretches{ended: append(x.ended[max(0, len(x.ended)+1-maxStretches):], x.current)}
	}
}

// TakeStretches returns the steps since its last call.
func (s *Scanner) TakeStretches() (all []Stretch) {
	s.endStretch()
	all, s.stretches.ended = s.stretches.ended, nil
	return all
}
