package trainlog

import (
	"cmp"
	"time"

	"github.com/muster-hpc/muster/proto/frameworks"
)

// This file tells a running training from an older log that a script prints. Their lines are the same, but the older log
// comes in one burst, while a training's counter goes on rising from one reading to a later one.

// maxEndDelay is how soon after a burst its program must end for the burst to count as that program's own.
const maxEndDelay = 10 * time.Second

// passage is a run of training lines in which no counter goes back. The zero value is the time between two passages.
type passage struct {
	// foundAt is when its first line was found.
	foundAt time.Time
	highest [counterKinds]position
	// burstSteps counts the steps that were found together with the first.
	burstSteps int
	// hasLasted is set once a higher step has been found later.
	hasLasted bool

	// These also cover the earlier passages. hasOddBeginning is set if the very first steps may be an older log's.
	hasAnyEnded, hasAnyLasted, hasOddBeginning bool
}

// suspicion is a failure that needs another line, or the end of its program.
type suspicion struct {
	Failure
	// lines is the length of the divergence in the burst that was found at foundAt.
	lines   int
	foundAt time.Time
}

// NoteReading says that the following lines were found at a time.
func (s *Scanner) NoteReading(at time.Time) { s.readAt = at }

// IsInDoubt reports whether the latest steps have come in one burst, and so may be an older log's.
func (s *Scanner) IsInDoubt() bool {
	return s.BurstTime > 0 && s.passage.burstSteps > 0 && !s.passage.hasLasted
}

// HasSeenLiveTraining reports whether any steps have come over time, as an older log's do not.
func (s *Scanner) HasSeenLiveTraining() bool { return s.passage.hasAnyLasted }

// MayBeginWithOlderLog reports whether FirstSteps cannot be trusted. isFinal is unset while later lines may change that.
func (s *Scanner) MayBeginWithOlderLog() (mayBeOlder, isFinal bool) {
	p := &s.passage
	if s.BurstTime == 0 {
		return false, true
	}
	if p.hasAnyLasted {
		return p.hasOddBeginning, true
	}
	mayBeOlder = p.hasOddBeginning || p.burstSteps > 1
	return mayBeOlder, !mayBeOlder
}

// DismissBurst says that another program runs, so steps that are in doubt were not the job's last. It reports whether
// they were several, which a training hardly prints and then stops.
func (s *Scanner) DismissBurst() (wasOlderLog bool) {
	if !s.IsInDoubt() {
		return false
	}
	p := &s.passage
	s.unproven, wasOlderLog = nil, p.burstSteps > 1
	if wasOlderLog {
		s.extent, p.hasOddBeginning = extent{}, p.hasOddBeginning || !p.hasAnyLasted
	}
	return wasOlderLog
}

// HasReachedTotal reports whether the last steps were the end of a running training. It may count from 0.
func (s *Scanner) HasReachedTotal() bool {
	x := &s.extent
	return x.total > 0 && x.step+1 >= x.total && x.otherRises == 0 && !s.IsInDoubt()
}

// UnhealedNaN is for a program that has ended. It returns the failure if it has ended with a NaN that was not proved
// yet; otherwise nil.
func (s *Scanner) UnhealedNaN() *Failure {
	if s.unproven == nil || s.endsInOlderLog() {
		return nil
	}
	return &s.unproven.Failure
}

// DeferNaN leaves the NaN of a burst to Extent, if its program has run on after it. That may have been a training that
// prints nothing.
func (s *Scanner) DeferNaN() {
	hasRunOn := s.IsInDoubt() && s.readAt.Sub(s.passage.foundAt) > s.BurstTime
	if d := &s.divergence; s.JudgesEnds && hasRunOn && d.symptom == nanLoss && d.hasFiniteLoss && d.lines >= finalNaNLinesToFail {
		s.unproven = nil
	}
}

// endsInOlderLog is for a program that has ended. A burst is its own only if it has done nothing else.
func (s *Scanner) endsInOlderLog() bool {
	return s.IsInDoubt() && (s.passage.hasAnyLasted || s.readAt.Sub(s.passage.foundAt) > maxEndDelay)
}

// EndPassage says that the following lines are another program's.
func (s *Scanner) EndPassage() {
	p := &s.passage
	isFirstBurst := s.IsInDoubt() && !p.hasAnyEnded
	if isFirstBurst { // Its NaN must not add to those with which some programs start.
		s.divergence, s.bestLossKind, s.unproven = divergence{}, noLoss, nil
	}
	if s.JudgesEnds {
		s.judgeEnd()
	}
	hasOddBeginning := p.hasOddBeginning || isFirstBurst
	*p = passage{hasAnyEnded: p.hasAnyEnded || p.burstSteps > 0, hasAnyLasted: p.hasAnyLasted, hasOddBeginning: hasOddBeginning}
}

// judgeEnd keeps the next training from hiding the NaN with which a passage has ended.
func (s *Scanner) judgeEnd() {
	if s.unproven != nil && s.unproven.lines >= finalNaNLinesToFail && !s.IsInDoubt() {
		s.unproven.IsFinal = true
		s.summary.Failure, s.unproven = cmp.Or(s.summary.Failure, &s.unproven.Failure), nil
	}
	s.divergence.last = position{} // A stage that inherits the NaN adds to its lines, although it counts anew.
}

// followPassage takes in a line of the training, which was printed at the given time or later.
func (s *Scanner) followPassage(e entry, printed time.Time) {
	p := &s.passage
	followsEnd := e.kind == s.extent.kind && e.count > s.extent.total && e.total != s.extent.total && s.HasReachedTotal()
	if followsEnd || e.goesBackFrom(p.highest[e.kind]) {
		s.EndPassage()
	}
	highest := &p.highest[e.kind]
	hasRisen := e.isAfter(*highest) || e.count > highest.count || e.kind == noCounter || e.format.has(frameworks.CoarseCounter)
	switch {
	case p.burstSteps == 0:
		p.foundAt, p.burstSteps, s.summary.HasBegun = s.readAt, 1, true
	case !hasRisen:
		return
	case p.hasLasted:
	case s.readAt.Sub(p.foundAt) <= s.BurstTime:
		p.burstSteps++
	default:
		// A program that resumes where the older log ends takes a while to start.
		hasPaused := p.burstSteps > 1 && printed.Sub(p.foundAt) > s.BurstTime
		p.hasOddBeginning = p.hasOddBeginning || hasPaused && !p.hasAnyLasted
		p.hasLasted, p.hasAnyLasted = true, true
		s.unproven = nil // This line decides.
	}
	*highest = e.position
}

func (e entry) goesBackFrom(p position) bool {
	hasEarlierEpoch := e.epoch > 0 && e.epoch+maxDisorder < p.epoch
	return hasEarlierEpoch || e.epoch <= p.epoch && e.count+maxDisorder < p.count
}

// suspect holds a failure back.
func (s *Scanner) suspect(f Failure) {
	if s.unproven == nil {
		s.unproven = &suspicion{foundAt: s.readAt}
	}
	s.unproven.Failure, s.unproven.lines = f, s.divergence.lines
}

// hasSuspicionGrown reports whether a divergence has gone on after its burst.
func (s *Scanner) hasSuspicionGrown() bool {
	u := s.unproven
	return u != nil && s.divergence.lines > u.lines && s.readAt.Sub(u.foundAt) > s.BurstTime
}
