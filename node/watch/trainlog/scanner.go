package trainlog

import (
	"cmp"
	"strings"
	"time"

	"github.com/muster-hpc/muster/proto/frameworks"
	"github.com/muster-hpc/muster/proto/losses"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxHeadingDistance is how many lines a loss may come after the line with its step. Composer lists some 30 metrics.
const maxHeadingDistance = 100

// Summary is what a Scanner has seen since the last summary.
type Summary struct {
	// HasStepped is set if the training has advanced.
	HasStepped bool
	// Step is for display, and 0 if it is not known.
	Step uint64
	// Loss is the last finite one; it may be nil.
	Loss *float64
	// Losses has the extremes of the finite losses; it may be nil.
	Losses *apiv1.LossRange
	// HasOtherBar is set if a bar or an evaluation has advanced that is not the training.
	HasOtherBar bool
	// FiniteStep is a global step at which the training had not diverged; 0 if none was seen.
	FiniteStep uint64
	// StepsWithoutLoss counts the lines of steps after the last one with a sound loss.
	StepsWithoutLoss int
	// Warning describes a likely divergence; it may be empty.
	Warning string
	// Failure is the first divergence, and Match the first line with the failure pattern. Both may be nil.
	Failure, Match *Failure
	// HasBegun is set if the first steps have come, or a counter has gone back.
	HasBegun bool
}

// Failure is a sure divergence, or a match of the failure pattern.
type Failure struct {
	Message string
	Good    Good
	// IsOver is set if another training has begun since.
	IsOver bool
	// at is the position of the line that has proved a divergence.
	at position
	// IsContradicted is set if a sound loss has followed a divergence.
	IsContradicted bool
	// IsFinal is set if it is only sure because its training has ended with it. The next one's losses then follow at once.
	IsFinal bool
}

// Good is the last point at which a training was sound. The zero value says that there was none.
type Good struct {
	// Step is 0 unless it can be compared with those of checkpoints.
	Step uint64
	Time time.Time
}

// Scanner reads the lines of one program: a file, or a standard output and its standard error.
type Scanner struct {
	// NaNLines is PolicyLimits.nan_lines. It may be changed between lines.
	NaNLines int
	// JudgesEnds makes a divergence of a few NaN with which a training ends. It may be changed between lines.
	JudgesEnds bool
	// BurstTime is the longest that it takes to print an older log. If it is zero, no line is doubted (passage.go).
	BurstTime time.Duration

	patterns Patterns
	// fields is reused for every line.
	fields []field
	// lastFormat is the name of the last line's format, if that line was a step.
	lastFormat string

	// What earlier lines say about later ones.
	bars         bars
	table        table
	epoch        *float64
	heading      entry
	sinceHeading int
	lastOther    position

	series     [counterKinds]series
	losses     losses.Series
	divergence divergence
	muting     muting
	extent     extent
	passage    passage
	stretches  stretches
	// readAt is when the present lines were found.
	readAt time.Time
	// toldTotal is the last total of a heartbeat. hasNewTotal is set until a step has come with it or after it.
	toldTotal    uint64
	hasNewTotal  bool
	rises        int
	bestLossKind lossKind
	hasTrained   bool
	// unproven is the failure that the last losses show if no sound one follows; nil if the last was sound.
	unproven   *suspicion
	endsInStep bool
	good       Good
	// lastLossStep is the global step of the last finite loss.
	lastLossStep uint64
	firstSteps   []uint64
	hasGap       bool

	// risen is the highest kind of counter that has risen since the last summary.
	risen   counterKind
	summary Summary
	// sign is the latest progress without an exact counter, and reportedSign that at the last summary.
	sign, reportedSign sign
}

// sign is a line with a coarse counter, and the count of the training's bar.
type sign struct {
	line     string
	barCount uint64
}

// NewScanner returns a Scanner that has seen nothing.
func NewScanner(patterns Patterns) *Scanner { return &Scanner{patterns: patterns} }

// Good returns the last point at which the training was sound.
func (s *Scanner) Good() Good { return s.good }

// HasTrained reports whether any line has shown progress.
func (s *Scanner) HasTrained() bool { return s.hasTrained }

// Rises counts the lines in which a counter has risen.
func (s *Scanner) Rises() int { return s.rises }

// EndsInStep reports whether the last line was one of the training.
func (s *Scanner) EndsInStep() bool { return s.endsInStep }

// EndsInNaN reports whether the last loss was not a number.
func (s *Scanner) EndsInNaN() bool { return s.divergence.symptom == nanLoss && !s.muting.isOn }

// WasNamedFormat reports whether the last line was a step of a framework that --progress-pattern can name. NeMo counts
// as Megatron-LM.
func (s *Scanner) WasNamedFormat() bool { return patternNames[s.lastFormat] || s.lastFormat == "nemo" }

// FirstSteps returns up to two global steps with which the training has begun; none if its beginning was not seen.
func (s *Scanner) FirstSteps() []uint64 { return s.firstSteps }

// NoteGap says that the next line does not directly follow the last one.
func (s *Scanner) NoteGap() {
	s.hasGap, s.heading, s.bars = true, entry{}, bars{}
}

// NoteSkippedLines is NoteGap for lines that may have had the training's first losses. NaN that follow are then no longer taken for
// those of a program that has not had a loss yet.
func (s *Scanner) NoteSkippedLines() {
	s.NoteGap()
	if d := &s.divergence; s.JudgesEnds && !d.hasFiniteLoss {
		for kind := countsIterations; kind < counterKinds; kind++ {
			d.isFiniteBeside[kind] = true
		}
	}
}

// NoteCounter takes only the counter from a line that may be another run's, so that the next one can rise above it.
func (s *Scanner) NoteCounter(line []byte) {
	e := s.parse(strings.ToLower(string(StripColours(line))), false)
	if e.kind != noCounter && e.lossKind != noLoss && !e.format.isKnown() {
		s.series[e.kind].last = e.counter
	}
}

// Resume continues the work of an earlier Scanner, whose Good is given.
func (s *Scanner) Resume(good Good) {
	s.hasGap = true
	if good.Time.After(s.good.Time) {
		s.good, s.divergence.hasFiniteLoss = good, true
	}
}

// Summarize returns what was seen since its last call.
func (s *Scanner) Summarize() Summary {
	summary, series := s.summary, &s.series[s.risen]
	isRepeated := series.hasReported && series.reported == series.last.position
	if s.risen != noCounter && !isRepeated {
		series.reported, series.hasReported = series.last.position, true
		summary.HasStepped = true
		summary.Step = max(summary.Step, series.shownStep())
	}
	if s.sign != s.reportedSign {
		s.reportedSign, summary.HasStepped = s.sign, true
	}
	// A timeout that was chosen together with one of these names need not allow for the framework's evaluations.
	if name := s.patterns.framework; s.hasTrained && summary.HasOtherBar && (name == "hf" || name == "torchtitan") {
		summary.HasStepped = true
	}
	s.risen, s.summary = noCounter, Summary{Loss: summary.Loss}
	return summary
}

// MatchFailure looks for the failure pattern in a line.
func (s *Scanner) MatchFailure(line []byte) {
	if x := s.patterns.failure; x != nil && s.summary.Match == nil && x.Match(x.clip(line)) {
		s.summary.Match = &Failure{Message: "a line of its output matches its failure pattern", Good: s.good}
	}
}

// Scan takes in a line without colours, which was printed at the given time or later.
func (s *Scanner) Scan(line []byte, printed time.Time) {
	s.endsInStep = false
	if s.patterns.progress != nil {
		s.scanWithExpression(line, printed)
	}
	if !s.patterns.recognises {
		return
	}
	s.lastFormat = ""
	// A bar does not end its line, so the next message may follow it directly.
	for text := strings.ToLower(string(line)); text != ""; {
		b, end := findBar(text)
		if end == 0 {
			s.recognise(text, nil, printed)
			return
		}
		s.recognise(text[:end], &b, printed)
		text = text[end:]
	}
}

// Replay is Scan for a line that was read before. It may show a failure, but is no progress.
func (s *Scanner) Replay(line []byte, printed time.Time) {
	summary, risen := s.summary, s.risen
	printed = cmp.Or(s.good.Time, printed)
	s.Scan(line, printed)
	summary.Failure = s.summary.Failure
	if summary.Failure != nil && summary.Failure.IsContradicted { // The earlier reader has let it pass.
		summary.Failure = nil
	}
	s.summary, s.risen, s.reportedSign = summary, risen, s.sign
}

// Beat is what a heartbeat tells. Step and Total are 0, and Loss is nil, if it does not tell them.
type Beat struct {
	Step, Total uint64
	Loss        *float64
	Time        time.Time
}

// Hear takes in a heartbeat as if it were a line that matches the job's own pattern.
func (s *Scanner) Hear(b Beat) {
	s.NoteReading(b.Time)
	e := entry{counter: s.series[countsGlobalSteps].last, format: ownFormat}
	if b.Step > 0 && beginsAnew(b.Step, e.count) && !s.hasNewTotal {
		s.toldTotal = 0 // It was another training's.
	}
	s.toldTotal, s.hasNewTotal = cmp.Or(b.Total, s.toldTotal), b.Step == 0 && (b.Total > 0 || s.hasNewTotal)
	switch {
	case b.Step > 0:
		e.counter = counter{position: position{count: b.Step}, kind: countsGlobalSteps, total: s.toldTotal}
	case b.Loss == nil:
		return
	default:
		e.format.traits |= frameworks.CoarseCounter
	}
	if b.Loss != nil {
		e.lossKind, e.loss = mainLoss, *b.Loss
	}
	s.takeStep(e, b.Time)
}

func (s *Scanner) scanWithExpression(line []byte, printed time.Time) {
	e, isMatch := s.patterns.progress.read(line)
	if !isMatch {
		return
	}
	if e.kind == noCounter { // Step and loss may be alternatives of the expression.
		e.counter = s.series[countsGlobalSteps].last
	}
	lower := strings.ToLower(string(line))
	s.fields, _ = splitFields(s.fields[:0], lower)
	e.hasNaNGradient, e.isSkipped = interpret(s.fields).hasNaNGradient, saysSkipping(lower)
	s.takeStep(e, printed)
	s.summary.HasStepped, s.summary.Step = true, e.count
	if s.patterns.progress.SubexpIndex("loss") < 0 {
		s.good = Good{e.count, printed}
	}
}

// parse reads a line by itself.
func (s *Scanner) parse(line string, isBar bool) entry {
	var mentionsEvaluation bool
	s.fields, mentionsEvaluation = splitFields(s.fields[:0], s.table.label(line, isBar))
	if len(s.fields) == 0 {
		s.table.takeHeading(line)
		return entry{isEvaluation: mentionsEvaluation}
	}
	e := interpret(s.fields)
	if e.lossKind == likelyLoss && (s.bestLossKind > likelyLoss || e.kind == noCounter) {
		e.lossKind = noLoss // Apart from a counter, or in a program that prints a loss, it is a metric.
	}
	e.identify(line)
	isStep := e.lossKind != noLoss || e.format.has(frameworks.OptionalLoss) && !mentionsEvaluation
	e.isEvaluation = (e.isEvaluation || mentionsEvaluation) && !isStep
	e.isBar = isBar
	e.isSkipped = saysSkipping(line)
	return e
}

func saysSkipping(line string) bool { return strings.Contains(line, "skipping") }

// recognise takes in a line in lower case. b is nil unless the line is a bar.
func (s *Scanner) recognise(line string, b *bar, printed time.Time) {
	e := s.parse(line, b != nil)
	if b != nil {
		e.isOfBar = b.mayBeTraining && e.kind == countsUnnamed && e.total == b.total
		s.extent.takeBar(*b)
	}
	if s.sinceHeading++; s.sinceHeading > maxHeadingDistance || e.isEvaluation {
		s.heading = entry{}
	}
	if e.kind == countsEpochs && e.mayRestart {
		s.epoch = new(e.epoch)
	}
	if s.epoch != nil && e.kind > countsEpochs && e.epoch == 0 && !e.mayRestart && !e.format.isKnown() {
		e.epoch, e.mayRestart = *s.epoch, true
	}
	switch {
	case e.isEvaluation:
		s.noteOther(e)
		return
	case e.lossKind != noLoss:
		s.findCounter(&e)
	case b != nil && !e.format.has(frameworks.OptionalLoss):
		s.takeBar(*b, e)
		return
	default:
		s.takeHeading(e)
		if !e.format.has(frameworks.OptionalLoss) {
			return
		}
	}
	if s.patterns.framework != "" && s.patterns.framework != e.format.name {
		return
	}
	if e.format.has(frameworks.CoarseCounter) {
		s.sign, s.hasTrained = sign{line, s.bars.training.count}, true
		s.summary.Step = e.count
	}
	if e.kind != noCounter || e.format.isKnown() {
		s.takeStep(e, printed)
	}
}

// takeHeading keeps a named counter for a loss on a later line.
func (s *Scanner) takeHeading(e entry) {
	isNamed := e.kind == countsEpochs || e.kind >= countsBatches
	if isNamed && (e.format.isKnown() || !s.heading.format.isKnown()) {
		s.heading, s.sinceHeading = e, 0
	}
}

// findCounter gives a loss without a counter that of an earlier line.
func (s *Scanner) findCounter(e *entry) {
	switch {
	case e.format.has(frameworks.StepInBar) && e.kind < countsIterations:
		e.counter = counter{}
		if b := s.bars.chooseForLoss(); b.count > 0 {
			e.kind, e.count, e.total, e.isOfBar = countsGlobalSteps, b.count, b.total, true
		}
	case e.kind != noCounter:
	case s.heading.format.isKnown():
		e.counter, e.format = s.heading.counter, s.heading.format
	case s.heading.kind != noCounter:
		e.counter = s.heading.counter
		e.kind = min(e.kind, countsUnnamed) // That the two lines belong together is a guess.
	default:
		if b := s.bars.chooseForLoss(); b.count > 0 {
			e.kind, e.count, e.total, e.isOfBar = countsUnnamed, b.count, b.total, s.epoch == nil
		}
	}
	if e.lossKind == mainLoss {
		s.heading = entry{}
	}
}

func (s *Scanner) takeBar(b bar, e entry) {
	isTraining, hasAdvanced := s.bars.take(b)
	switch {
	case !isTraining || !s.hasTrained:
		s.noteOther(e)
	case hasAdvanced:
		s.sign.barCount, s.summary.Step = b.count, b.count
	}
}

func (s *Scanner) noteOther(e entry) {
	if e.kind != noCounter && e.position != s.lastOther {
		s.lastOther, s.summary.HasOtherBar = e.position, true
	}
}

// takeStep takes in a line of the training.
func (s *Scanner) takeStep(e entry, printed time.Time) {
	s.lastFormat, s.endsInStep = e.format.name, true
	series := &s.series[e.kind]
	mayEndOlderLog := s.good.Time.IsZero() && e.isFatalNaN() && !e.mayRestartWithEpoch()
	if !mayEndOlderLog {
		s.noteFall(e, series) // The stretch that ends must be judged within its own passage.
	}
	if s.followPassage(e, printed); mayEndOlderLog {
		s.judgeLoss(e, series, printed) // The line may be the end of an older log, so its step is not the training's first.
		return
	}
	before := series.globalStep()
	if !e.mayRestartWithEpoch() && beginsAnew(e.count, series.last.count) {
		s.noteRestart()
	}
	hasRisen := series.advance(e.counter, e.format.isKnown())
	if hasRisen {
		s.risen, s.hasTrained = max(s.risen, e.kind), true
		s.rises++
		s.noteFirstSteps(before, series)
	}
	s.stretches.takeStep(series.globalStep(), hasRisen)
	s.extent.takeStep(series, hasRisen)
	s.summary.StepsWithoutLoss++
	s.bestLossKind = max(s.bestLossKind, e.lossKind)
	if e.lossKind < s.bestLossKind {
		e.lossKind = noLoss
	}
	if e.lossKind != noLoss || e.format.has(frameworks.OmitsNaN) {
		s.judgeLoss(e, series, printed)
	}
}

// noteFirstSteps takes in that a series has risen from the global step before.
func (s *Scanner) noteFirstSteps(before uint64, series *series) {
	// If the global step shows only later, the program would seem to have begun there.
	s.hasGap = s.hasGap || series.last.kind < countsIterations || series.isWithinEpoch()
	for _, step := range [...]uint64{before, series.globalStep()} {
		isNext := len(s.firstSteps) == 0 || len(s.firstSteps) == 1 && step > s.firstSteps[0]
		if step > 0 && isNext && !s.hasGap {
			s.firstSteps = append(s.firstSteps, step)
		}
	}
}

func (s *Scanner) judgeLoss(e entry, series *series, printed time.Time) {
	d := &s.divergence
	d.take(e)
	s.muting.take(e, d.symptom)
	isSure := d.isSure(e, series.isWithinEpoch(), s.NaNLines)
	// A program may skip a bad batch, so a training gets until its next line.
	mayHeal := d.symptom == nanLoss && d.lines == 1 && s.NaNLines == 0
	isSureIfLast := s.JudgesEnds && s.NaNLines == 0 && series.globalStep() > 0 && d.isSureIfLast(e)
	mayBeQuoted := s.IsInDoubt() && !s.hasSuspicionGrown()
	failure := Failure{Message: symptoms[d.symptom].message, Good: s.good, at: e.position}
	switch {
	case s.muting.isOn:
	case isSure && !mayHeal && !mayBeQuoted:
		s.unproven = nil
		s.summary.Failure = cmp.Or(s.summary.Failure, new(failure))
		s.summary.Failure.IsContradicted, s.summary.Failure.IsOver = false, false
	case isSure || isSureIfLast:
		s.suspect(failure)
		fallthrough
	default:
		if (isSure || series.isTraining) && !mayBeQuoted && s.summary.Warning == "" {
			s.summary.Warning = d.describeSuspicion(e)
		}
	}
	if e.lossKind != noLoss && isFinite(e.loss) && d.symptom != hiddenNaN {
		s.takeFiniteLoss(e, series, printed)
	}
}

func (s *Scanner) takeFiniteLoss(e entry, series *series, printed time.Time) {
	s.summary.Loss = new(e.loss)
	s.summary.Losses = losses.Join(s.summary.Losses, s.losses.Next(series.shownStep(), s.summary.Loss))
	// Trainer and Megatron-LM print a mean since their last line, and leave NaN out of it. So the loss speaks only for
	// the first of those steps.
	step := series.globalStep()
	first := step
	if s.lastLossStep > 0 {
		first = min(step, s.lastLossStep+1)
	}
	s.lastLossStep = cmp.Or(step, s.lastLossStep)
	if s.divergence.symptom != noSymptom {
		return
	}
	s.good, s.unproven = Good{step, printed}, nil
	if series.hasRestarted { // Checkpoints from before the restart may have any number.
		s.good.Step = 0
	}
	if failure := s.summary.Failure; failure != nil {
		failure.IsContradicted = true
	} else if e.loss != 0 && first > 0 && series.isTraining && s.summary.Match == nil {
		s.summary.FiniteStep, s.summary.StepsWithoutLoss = first, 0
	}
}
