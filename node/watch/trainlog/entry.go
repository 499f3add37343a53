package trainlog

import (
	"math"
	"strings"

	"github.com/muster-hpc/muster/proto/frameworks"
)

// counterKind says what a counter counts. Of several in a line, the highest kind is followed.
type counterKind uint8

const (
	noCounter counterKind = iota
	countsEpochs
	countsData
	// countsUnnamed is "N/T" without a known label, as in a progress bar.
	countsUnnamed
	countsBatches
	countsIterations
	countsSteps
	countsGlobalSteps
	counterKinds
)

type lossKind uint8

const (
	noLoss lossKind = iota
	// likelyLoss is named after a function, such as "mse". It may be a mere metric, so it never fails a job.
	likelyLoss
	// partialLoss stands for the loss as long as a program prints no main one.
	partialLoss
	mainLoss
)

// position is how far a training has come.
type position struct {
	epoch float64
	count uint64
}

func (p position) isAfter(q position) bool {
	return p.epoch > q.epoch || p.epoch == q.epoch && p.count > q.count
}

type counter struct {
	position
	kind counterKind
	// mayRestart is set beside a whole epoch, with which the count may begin anew.
	mayRestart bool
	// total is the count at which the loop ends; 0 if it is not stated. isOfBar says that a training's bar states it.
	total   uint64
	isOfBar bool
}

// maxDisorder allows for the lines of several ranks, which arrive slightly out of order.
const maxDisorder = 2

// beginsAnew reports whether a count is too far below the last one to belong to the same loop.
func beginsAnew(count, last uint64) bool {
	return count <= last/2 && count+maxDisorder < last
}

func (c counter) mayRestartWithEpoch() bool { return c.mayRestart && c.kind != countsGlobalSteps }

// entry is what a line says about a training.
type entry struct {
	counter
	format format

	lossKind lossKind
	loss     float64
	isMean   bool
	// nanTerms counts the partial losses that are not a number.
	nanTerms int
	// lossScale is that of mixed precision; 0 if the line has none.
	lossScale      float64
	hasNaNGradient bool
	// mayMaskNaNGradient is set for the norm that DeepSpeed's ZeRO-3 gives instead of NaN.
	mayMaskNaNGradient bool
	// hasReward marks reinforcement learning, where a loss of 0 is normal.
	hasReward bool
	// isSkipped is set if the program says that it has left the step out.
	isSkipped    bool
	isBar        bool
	isEvaluation bool
}

func (e *entry) isFatalNaN() bool {
	return e.format.has(frameworks.FatalNaN) && e.lossKind == mainLoss && !isFinite(e.loss) && !e.isSkipped
}

func isFinite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }

// interpret finds the counter and the loss among a line's fields.
func interpret(fields []field) entry {
	var e entry
	for _, f := range fields {
		switch {
		case f.hasUnit:
		case strings.HasSuffix(f.key, "loss_scale"), f.qualifier == "loss" && f.key == "scale":
			e.lossScale = f.value
		case strings.Contains(f.key, "loss"), f.qualifier == "loss" && lossSuffixes[f.key]:
			e.takeLoss(f, partialLoss)
		case !f.isInteger && lossFunctions[f.key[strings.LastIndexAny(f.key, "_/.-")+1:]]:
			e.takeLoss(f, likelyLoss)
		case strings.HasSuffix(f.key, "grad_norm"), f.key == "gnorm", f.qualifier == "grad" && f.key == "norm":
			e.hasNaNGradient = !isFinite(f.value)
			// ZeRO-3 takes -1 for the norm of a group of parameters that has NaN, and Trainer makes two groups.
			e.mayMaskNaNGradient = math.Abs(f.value-math.Sqrt2) < 0.0005
		case strings.Contains(f.key, "reward"):
			e.hasReward = true
		default:
			e.takeCounter(f)
		}
	}
	return e
}

func (e *entry) takeLoss(f field, kind lossKind) {
	label := f.qualifier + " " + f.key
	followsEvaluation := (f.isEvaluation || e.isEvaluation) && !trainingWords.hasAnyPart(label)
	if followsEvaluation || evaluationWords.hasAnyPart(label) {
		e.isEvaluation = true
		return
	}
	if notLossWords.hasAnyPart(label) {
		return
	}
	if kind == partialLoss && mainLossWords.hasAllParts(label) {
		kind = mainLoss
	}
	if kind == partialLoss && !isFinite(f.value) {
		e.nanTerms++
	}
	// A term without samples in its batch is NaN, and so is a mean after one bad batch. Any finite one outweighs them.
	if kind > e.lossKind || kind == e.lossKind && !isFinite(e.loss) && isFinite(f.value) {
		e.lossKind, e.loss, e.isMean = kind, f.value, meanWords.hasAnyPart(label)
	}
}

func (e *entry) takeCounter(f field) {
	kind := classifyCounter(f)
	if f.isInteger && e.kind <= countsEpochs && evaluationWords.hasAnyPart(f.key) { // As in "eval_step 3".
		e.isEvaluation = true
	}
	if kind == countsEpochs && isFinite(f.value) {
		e.epoch, e.mayRestart, e.kind = f.value, f.isInteger, max(e.kind, countsEpochs)
		return
	}
	// Of several fractions, the first may be a date, a rank or the epoch.
	isNearerToLoss := kind == countsUnnamed && e.kind == kind && e.lossKind == noLoss
	if f.isInteger && (kind > e.kind || isNearerToLoss) {
		e.kind, e.count, e.total = kind, uint64(f.value), f.total
	}
}

func classifyCounter(f field) counterKind {
	kind := noCounter
	for part := range partsOf(f.key) {
		if counterCompanions[part] {
			continue
		}
		if kind != noCounter || counterWords[part] == noCounter {
			kind = noCounter
			break
		}
		kind = counterWords[part]
	}
	isGlobal := f.qualifier == "global" || strings.Contains(f.key, "global")
	switch {
	case notCounterWords[f.qualifier], isGlobal && kind == countsBatches:
		return noCounter
	case isGlobal && kind >= countsIterations:
		return countsGlobalSteps
	case kind == noCounter && f.total > 0 && f.value <= float64(f.total):
		return countsUnnamed
	}
	return kind
}
