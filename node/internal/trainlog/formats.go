package trainlog

import (
	"regexp"
	"strings"
	"sync"
)

// trait is something that is known about a framework's line, but cannot be seen in it.
type trait uint16

const (
	// globalStep: the counter is the step by which checkpoints are numbered, even beside an epoch.
	globalStep trait = 1 << iota
	// fatalNaN: a NaN is a divergence unless the next loss is sound.
	fatalNaN
	// optionalLoss: the line is a training step even without a loss.
	optionalLoss
	// omitsNaN: a loss that is NaN is left out of the line.
	omitsNaN
	// zeroForNaN: a loss that is NaN is printed as 0.
	zeroForNaN
	// placeholderLoss: pipeline stages without a loss print -1.
	placeholderLoss
	// stepInBar: the step is only in a progress bar.
	stepInBar
	// coarseCounter: the counter may be rounded or missing, so each new line is a step.
	coarseCounter
)

// format is a framework's line. Its first one is progress already, while an unknown format's counter must rise first.
// The zero value is the unknown format.
type format struct {
	name string
	// hint is in every such line. Searching for it is many times faster than the expression.
	hint string
	// expression matches the line in lower case. Its group "step" replaces the counter that the labels give.
	expression *regexp.Regexp
	traits     trait
}

// ownFormat is that of a job's own pattern, and of heartbeats.
var ownFormat = format{name: "own", traits: fatalNaN}

func (f format) has(t trait) bool { return f.traits&t != 0 }
func (f format) isKnown() bool    { return f.name != "" }

// formats has only the frameworks that need more than the general rule. The first match applies.
var formats = sync.OnceValue(func() []format {
	re := regexp.MustCompile
	return []format{
		{"nemo", "reduced_train_loss:", re(`global_step: \d`), fatalNaN},
		{"megatron", "iteration ", re(`iteration\s+\d+/\s*\d+ \|`), fatalNaN | optionalLoss | omitsNaN},
		{"torchtitan", "step:", re(`\bstep:\s*\d+\s+loss:`), fatalNaN | placeholderLoss},
		{"hf", "{'loss'", re(`\{'loss': `), fatalNaN | zeroForNaN | stepInBar | coarseCounter},
		{"olmo", "[step=", re(`\[step=[\d,]+/`), globalStep | fatalNaN | optionalLoss},
		{"composer", "[batch=", re(`(?:^|\s)\[batch=\d+/\d+\]:`), globalStep},
		{"lightning", "v_num", re(`epoch \d+.* \d+(?:/|it )`), optionalLoss},
		{"levanter", "progress on:train", re(`on:train (?P<step>[\d.]+k?)it/`), optionalLoss | coarseCounter},
		{"pytorch-tutorial", "] loss: ", re(`\[\d+, +(?P<step>\d+)\] loss: `), 0},
		{"nanogpt", ": loss ", re(`\biter \d+: loss `), 0},
		{"litgpt", "| loss train: ", re(`\| iter \d+ step \d+ \|`), globalStep},
		{"fairseq", "num_updates=", re(`\bepoch \d+: +\d+ / \d+ loss=`), 0},
		{"modded-nanogpt", "train_time:", re(`\bstep:\d+/\d+ `), optionalLoss},
	}
})

// identify gives an entry the format of its line.
func (e *entry) identify(line string) {
	for _, f := range formats() {
		if !strings.Contains(line, f.hint) {
			continue
		}
		match := f.expression.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		e.format = f
		if i := f.expression.SubexpIndex("step"); i >= 0 {
			step, _ := readNumber(strings.Replace(match[i], "k", "e3", 1))
			e.counter = counter{kind: countsUnnamed, position: position{count: uint64(step.value)}}
		}
		if f.has(globalStep) {
			e.kind = countsGlobalSteps
		}
		if f.has(placeholderLoss) && e.loss == -1 {
			e.lossKind = noLoss
			e.format.traits |= optionalLoss
		}
		return
	}
}
