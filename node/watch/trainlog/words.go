package trainlog

import (
	"iter"
	"strings"
)

// The words of which labels are made. A label such as "train/lm_loss" is looked up part by part.
var (
	evaluationWords = setOf("val valid validation validate validating eval evaluation evaluate evaluating test testing dev")
	trainingWords   = setOf("train training")
	phaseWords      = setOf("mode phase split stage")

	// mainLossWords make up the label of the loss that is optimised. With any other word, it is one of its terms.
	mainLossWords = setOf("loss losses train training tr lm total reduced ce crossentropyloss step batch global " +
		"current avg average mean running smoothed value info")
	// lossFunctions end the label of a number that is likely the loss.
	lossFunctions = setOf("xent xentropy crossentropy ce bce nll ppl perplexity mse smoothl1 huber elbo")
	// lossSuffixes may follow the word "loss" in a label.
	lossSuffixes = setOf("train total avg mean value")
	// meanWords mark a loss that a single bad batch can spoil for long.
	meanWords = setOf("avg average mean running smoothed ema epoch")
	// notLossWords mark a setting, a record, or something else that is lost.
	notLossWords = setOf("scale scaler scaling weight coef coeff coefficient factor lambda threshold type count time " +
		"timing best min max lowest prev previous packet packets pkt link signal power lossless glossary")

	counterWords = map[string]counterKind{
		"epoch": countsEpochs, "ep": countsEpochs,
		"samples": countsData, "tokens": countsData, "timesteps": countsData, "episode": countsData, "round": countsData,
		"batch": countsBatches, "minibatch": countsBatches,
		"iter": countsIterations, "iters": countsIterations, "itr": countsIterations, "it": countsIterations,
		"iteration": countsIterations, "iterations": countsIterations,
		"step": countsSteps, "steps": countsSteps, "update": countsSteps,
		"updates": countsGlobalSteps, "globalstep": countsGlobalSteps, "gstep": countsGlobalSteps,
	}
	// counterCompanions may stand beside a counter's word in its key.
	counterCompanions = setOf("global train training trainer num n idx id count cur current opt optim optimizer " +
		"completed consumed seen")
	// notCounterWords, before a counter's word, make it a rate or a setting.
	notCounterWords = setOf("per max total warmup skipped accumulation optimization every best micro")
)

type wordSet map[string]bool

func setOf(words string) wordSet {
	set := wordSet{}
	for word := range strings.FieldsSeq(words) {
		set[word] = true
	}
	return set
}

func partsOf(label string) iter.Seq[string] {
	return strings.FieldsFuncSeq(label, func(r rune) bool { return r == '_' || r == '/' || r == '.' || r == '-' || r == ' ' })
}

func (s wordSet) hasAnyPart(label string) bool {
	for part := range partsOf(label) {
		if s[part] {
			return true
		}
	}
	return false
}

func (s wordSet) hasAllParts(label string) bool {
	for part := range partsOf(label) {
		if !s[part] {
			return false
		}
	}
	return true
}
