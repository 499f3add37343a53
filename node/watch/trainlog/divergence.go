package trainlog

import (
	"cmp"
	"fmt"

	"github.com/muster-hpc/muster/proto/frameworks"
)

// symptom is how a line may show a divergence.
type symptom uint8

const (
	noSymptom symptom = iota
	nanLoss
	// hiddenNaN is a loss of 0 with a gradient that is not a number.
	hiddenNaN
	missingLoss
	zeroLoss
	nanGradient
)

// symptoms says after how many lines in a row a symptom is worth a warning, and is a failure; 0 is never. Mixed precision
// skips a step that overflows and goes on, at the start some 20 times in a row.
var symptoms = [...]struct {
	message              string
	warnAfter, failAfter int
}{
	nanLoss:     {"its loss is not a number", 1, 5},
	hiddenNaN:   {"its loss is not a number", 10, 3},
	missingLoss: {"its loss is no longer printed, which is how Megatron-LM shows a NaN", 5, 20},
	zeroLoss:    {"its loss has dropped to exactly 0, which is how Trainer shows a NaN", 10, 0},
	nanGradient: {"its gradient norm is not a number", 30, 0},
}

// nanMeansToFail applies to bars and to lines for whole epochs. Both often show a mean, a bar over some 20 steps.
const nanMeansToFail = 25

// finalNaNLinesToFail is more than the one or two losses that an overflow costs a sound training.
const finalNaNLinesToFail = 3

// nanTermsToWarn applies to a program that prints only the terms of its loss. One of them may lack samples for a while.
const nanTermsToWarn = 10

// divergence judges the losses of one stream.
type divergence struct {
	// lastLoss is that of the last line without a symptom.
	lastLoss      float64
	hasFiniteLoss bool
	// isFiniteBeside has the kinds of counter of such lines. A loop of another kind may be an evaluation.
	isFiniteBeside [counterKinds]bool

	symptom symptom
	// lines counts those in a row with the symptom, from the position first to last.
	lines       int
	first, last position
	lossScale   float64

	// nanTermLines counts the lines in a row with more than fewestNaNTerms. A term that is not used is always NaN.
	nanTermLines, fewestNaNTerms int
}

func (d *divergence) findSymptom(e entry) symptom {
	// A loss that sinks until it is rounded to 0 has converged.
	const smallLoss = 0.01
	isZero := e.format.has(frameworks.ZeroForNaN) && e.loss == 0
	switch {
	case e.lossKind == noLoss:
		return missingLoss
	case !isFinite(e.loss):
		return nanLoss
	case isZero && (e.hasNaNGradient || e.mayMaskNaNGradient):
		return hiddenNaN
	case isZero && !e.hasReward && d.lastLoss > smallLoss:
		return zeroLoss
	case e.hasNaNGradient:
		return nanGradient
	}
	return noSymptom
}

// take takes in a line that has a loss, or should have one.
func (d *divergence) take(e entry) {
	found := d.findSymptom(e)
	isScaleAdapting := e.lossScale > 0 && e.lossScale < d.lossScale
	switch {
	case found != d.symptom || isScaleAdapting:
		d.symptom, d.lines, d.first, d.last = found, 1, e.position, e.position
	case e.isAfter(d.last) || e.format.has(frameworks.CoarseCounter): // Several ranks may print the same step.
		d.lines++
		d.last = e.position
	}
	d.lossScale = e.lossScale
	if found == noSymptom {
		d.takeTerms(e)
		d.lastLoss, d.hasFiniteLoss = e.loss, true
		d.isFiniteBeside[e.kind] = e.lossKind > likelyLoss // What may be a metric is no ground for a failure.
	}
}

func (d *divergence) takeTerms(e entry) {
	if d.hasFiniteLoss && e.lossKind == partialLoss && e.nanTerms > d.fewestNaNTerms {
		d.nanTermLines++
	} else {
		d.nanTermLines, d.fewestNaNTerms = 0, e.nanTerms
	}
}

// isSure reports whether the lines up to e prove a divergence. nanLines is the job's own limit, or 0.
func (d *divergence) isSure(e entry, isWithinEpoch bool, nanLines int) bool {
	needed := symptoms[d.symptom].failAfter
	switch d.symptom {
	case hiddenNaN:
		isZeroNormal := e.hasReward || d.hasFiniteLoss && d.lastLoss == 0
		return d.lines >= cmp.Or(nanLines, needed) && !isZeroNormal
	case missingLoss:
		// Such a line stands for all steps since the last one.
		hasLasted := d.lines >= max(3, nanLines) && d.last.count >= d.first.count+uint64(needed)
		return hasLasted && e.lossScale > 0 && (d.hasFiniteLoss || e.hasNaNGradient)
	case nanLoss:
		if e.isFatalNaN() && !isWithinEpoch {
			return d.lines >= nanLines
		}
		if e.isBar || e.kind == countsEpochs {
			needed = nanMeansToFail
		}
		mayBeEpochMean := isWithinEpoch && !e.format.isKnown() && e.epoch == d.first.epoch
		// Some programs print NaN until they have a first loss.
		return d.lines >= cmp.Or(nanLines, needed) && d.isFiniteBeside[e.kind] && !e.isSkipped && !e.isMean && !mayBeEpochMean
	}
	return false
}

// isSureIfLast reports whether the lines up to e, which has a global step, prove a divergence if the training ends with them.
func (d *divergence) isSureIfLast(e entry) bool {
	return d.symptom == nanLoss && !e.isBar && d.isSure(e, false, finalNaNLinesToFail)
}

// describeSuspicion returns the warning that the lines up to e deserve; it is empty if they deserve none.
func (d *divergence) describeSuspicion(e entry) string {
	const warning = "the training may have diverged: %s; if it has, go back with muster restart --from-step"
	if d.nanTermLines >= nanTermsToWarn {
		return fmt.Sprintf(warning, "a term of its loss is no longer a number")
	}
	rule := symptoms[d.symptom]
	needed := rule.warnAfter
	if !d.hasFiniteLoss {
		needed = max(needed, rule.failAfter)
	}
	neverHadLoss := d.symptom == missingLoss && !d.hasFiniteLoss && e.lossScale == 0
	if d.symptom == noSymptom || d.lines < needed || neverHadLoss {
		return ""
	}
	return fmt.Sprintf(warning, rule.message)
}
