package trainlog

import "cmp"

// Extent is how far a training has come.
type Extent struct {
	// Step is Total if the interval between lines, or counting from 0, can hide the rest.
	Step uint64
	// Total is 0 if the training has stated none. Step is then its last global step with a sound loss, or 0.
	Total uint64
	// Logged is the step of its last line; 0 if that is not known.
	Logged uint64
	// NaNLines counts the losses at its end that are not finite, if earlier ones were.
	NaNLines int
}

// extent follows the counter that states a total.
type extent struct {
	kind        counterKind
	isOfBar     bool
	step, total uint64
	// gaps counts the rises of step. isRegular says that the last two were equal.
	gaps                int
	lastGap, longestGap uint64
	isRegular           bool

	// isRepeated is set if the same loop has begun anew, as one within an epoch does.
	isRepeated bool
	// otherRises counts the steps of other loops since the last line of this one.
	otherRises int
	// isCovered is set while the latest bar that could be a training's is another one.
	isCovered bool
	// isNew is set if any training has advanced since the last call of TakeExtent.
	isNew bool
}

// takeStep takes in the latest counter of a series.
func (x *extent) takeStep(s *series, hasRisen bool) {
	c := s.last
	isGlobal := (c.kind >= countsIterations || c.isOfBar) && !s.isWithinEpoch()
	if !isGlobal || c.total == 0 || c.kind < x.kind {
		if hasRisen {
			x.otherRises++
			x.isNew = true
		}
		if c.kind == x.kind {
			x.advance(c.count)
		}
		return
	}
	if startsOver := c.total == x.total && beginsAnew(c.count, x.step); startsOver || c.total != x.total {
		isRepeated := startsOver && c.kind != countsGlobalSteps
		*x = extent{kind: c.kind, isOfBar: c.isOfBar, step: c.count, total: c.total, isRepeated: isRepeated}
	}
	x.advance(c.count)
	x.otherRises, x.isNew = 0, s.isTraining
}

// takeBar takes in any bar, because a training goes on after its last loss.
func (x *extent) takeBar(b bar) {
	if b.total == x.total {
		x.isNew = x.isNew || b.count > x.step
		x.advance(b.count)
	}
	if b.mayBeTraining {
		// A loss that is read late can be given to an evaluation's bar, which is erased before it shows its end.
		x.isCovered = x.isOfBar && b.total != x.total
	}
}

func (x *extent) advance(count uint64) {
	if count <= x.step {
		return
	}
	gap := count - x.step
	x.gaps++
	x.step, x.isRegular, x.lastGap, x.longestGap = count, gap == x.lastGap, gap, max(x.longestGap, gap)
}

// mayBeFinished allows for the steps that can follow the last line.
func (x *extent) mayBeFinished() bool {
	left := x.total - min(x.step, x.total)
	switch {
	case x.gaps < 2: // Many programs also log their first step, so the interval is not known. It is at most the step.
		return left <= x.step || x.step <= 1
	case x.isRegular:
		return left <= x.longestGap
	}
	return left <= 2*x.longestGap
}

// TakeExtent returns how far the last training has come. hasTrained is false if none has advanced since the last call.
func (s *Scanner) TakeExtent() (_ Extent, hasTrained bool) {
	hasTrained, s.extent.isNew = s.extent.isNew, false
	return s.findExtent(s.extent.isRepeated), hasTrained
}

func (s *Scanner) findExtent(isRepeated bool) Extent {
	x := &s.extent
	// A single line of another loop may sum up an epoch. A second one shows another training.
	isFollowed := x.otherRises >= 2
	end := Extent{Step: x.step, Total: x.total, Logged: x.step}
	switch {
	case x.total == 0 || isRepeated || x.isCovered || isFollowed:
		end = Extent{Step: s.good.Step, Logged: cmp.Or(s.good.Step, s.lastLossStep)} // A second training has no good step.
	case x.mayBeFinished():
		end.Step = x.total
	}
	if d := &s.divergence; d.symptom == nanLoss && d.hasFiniteLoss && !s.muting.isOn && !s.endsInOlderLog() {
		end.NaNLines = d.lines
	}
	return end
}
