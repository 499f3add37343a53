package checkpoint

import (
	"cmp"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var (
	// quantity is a number in a path: its whole part, its fraction, and a k or M that ends a word.
	quantity = lazyregexp.New(`(\d+)(?:\.(\d+))?(?:([kKmM])(?:\b|_))?`)
	// epochLabel ends the text before the number of an epoch.
	epochLabel = lazyregexp.New(`(?i)(?:epoch|(?:^|[^a-z])ep)[-_=]?$`)
	// counterLabel is a word that says that the number after it counts training.
	counterLabel = lazyregexp.New(`(?i)(?:step|iter|iteration|epoch|update|(?:^|[^a-z])ep)s?[-_=]?\d`)
	// copyWord marks a checkpoint that is derived from another one, or that training begins with.
	copyWord = lazyregexp.New(`(?i)^(?:(?:best|export|backup|pretrained).*|ema|bak|copy|copies|init|initial)$`)
	// pathWord is a word of a path, also within camel case.
	pathWord = lazyregexp.New(`[A-Z]?[a-z]+|[A-Z]+`)
	// stepLabel is a word that says that the number after it is the step.
	stepLabel = lazyregexp.New(`(?i)(?:step|iter|iteration|update)s?[-_=]?\d`)
	// dateNumber is a date such as 20261226, perhaps followed by the time of day.
	dateNumber = lazyregexp.New(`^20[2-9]\d(?:0[1-9]|1[0-2])(?:0[1-9]|[12]\d|3[01])(?:\d\d){0,3}$`)
	// thousands is a step that goes on after a separator, as in step2_400. Ranks are rarely that high.
	thousands = lazyregexp.New(stepMark + `[_,][1-9]\d\d(?:\D|$)`)
	// plainCounter is the name of a file that has no word for what its number counts.
	plainCounter = lazyregexp.New(`^(?:model[-_])?\d+\.pth?$`)
)

// progress is how far training had come at a save.
type progress struct {
	// epoch is 0 if the path has none.
	epoch uint64
	// step is the entry's step, multiplied by the k or M that follows it in the path.
	step uint64
}

func (p progress) compare(q progress) int {
	return cmp.Or(cmp.Compare(p.epoch, q.epoch), cmp.Compare(p.step, q.step))
}

// reading is what the numbers in a path say.
type reading struct {
	progress
	hasEpoch bool
	// family is the path without the numbers from the epoch or step onwards. Numbers before them name a run or a phase.
	family string
	// counters are the whole numbers from left to right, without measurements.
	counters []uint64
	// hasStep is set if the step is one of the counters, and not a piece of a measurement or of a fraction.
	hasStep bool
}

// readNumbers reads the path of a checkpoint with the given step.
func readNumbers(p string, step uint64) reading { return readPathAtStep(pathAtStep{p, step}) }

type pathAtStep struct {
	path string
	step uint64
}

var readPathAtStep = memoize(func(key pathAtStep) reading { return parseNumbers(key.path, key.step) })

func parseNumbers(p string, step uint64) reading {
	p = maskMeasurements(p)
	r := reading{progress: progress{step: step}}
	first, end := len(p), 0 // first is where the counters begin
	isLabelled := false
	for _, at := range quantity.FindAllStringSubmatchIndex(p, -1) {
		before, whole, fraction, unit := p[end:at[0]], submatch(p, at, 1), submatch(p, at, 2), submatch(p, at, 3)
		end = max(at[3], at[5], at[7])
		number, err := strconv.ParseUint(whole, 10, 64)
		isEpoch := epochLabel.MatchString(before)
		if !isLabelled && (isEpoch || number == step) {
			first, isLabelled = at[0], counterLabel.MatchString(before+whole)
		}
		if err != nil || (fraction != "" && unit == "") {
			continue
		}
		value := scale(whole, fraction, unit)
		r.counters = append(r.counters, value)
		if number == step {
			r.step, r.hasStep = value, true
		}
		if isEpoch {
			r.epoch, r.hasEpoch = value, true
		}
	}
	r.family = p[:first] + quantity.ReplaceAllStringFunc(p[first:], maskQuantity)
	return r
}

func maskQuantity(match string) string {
	if strings.HasSuffix(match, "_") {
		return stepMark + "_"
	}
	return stepMark
}

func hasNumber(name string, number uint64) bool {
	return slices.ContainsFunc(digits.FindAllString(name, -1), func(text string) bool {
		n, err := strconv.ParseUint(text, 10, 64)
		return err == nil && n == number
	})
}

var countCopyWords = memoize(func(p string) int {
	count := 0
	for _, word := range pathWord.FindAllString(p, -1) {
		if copyWord.MatchString(word) {
			count++
		}
	}
	return count
})

// comparableStep returns the step to compare with checkpoints of other names. A number without a label may be a date or a job id: it
// yields to an epoch beside it, and a date alone says nothing.
func (r reading) comparableStep(c *apiv1.Checkpoint) uint64 {
	isUnlabelled := isNamedFreely(c) && r.hasStep && !stepLabel.MatchString(c.GetPath())
	switch {
	case isUnlabelled && r.hasEpoch:
		return r.epoch
	case isUnlabelled && dateNumber.MatchString(strconv.FormatUint(r.step, 10)):
		return 0
	}
	return r.step
}

// IsPlainCounter reports whether a file's name is a number without a word such as "step": model_2400.pt, 0002400.pt.
func IsPlainCounter(name string) bool { return plainCounter.MatchString(name) }

func submatch(text string, at []int, group int) string {
	if at[2*group] < 0 {
		return ""
	}
	return text[at[2*group]:at[2*group+1]]
}

// scale returns the value of a number such as 1.5k.
func scale(whole, fraction, unit string) uint64 {
	zeros := ""
	switch unit {
	case "k", "K":
		zeros = "000"
	case "m", "M":
		zeros = "000000"
	}
	value, err := strconv.ParseUint(whole+(fraction + zeros)[:len(zeros)], 10, 64)
	if err != nil {
		return math.MaxUint64
	}
	return value
}

// isNamedFreely reports whether the training code chooses the checkpoint's name, and nothing but that name tells its step.
func isNamedFreely(c *apiv1.Checkpoint) bool {
	return !IsCommitted(c) && slices.Contains([]apiv1.CheckpointFormat{
		apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE, apiv1.CheckpointFormat_CHECKPOINT_FORMAT_SAFETENSORS,
		apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_DCP,
	}, c.GetFormat())
}

// hasCounterLabel reports whether the last name in a path calls a number a step or an epoch.
func hasCounterLabel(p string) bool { return counterLabel.MatchString(path.Base(p)) }

// countsWithinStep reports whether a further number counts the saves of what is read as one step, as in epoch_2_batch_300.pt, epoch1.5.pt
// and step2_400.pt. Such series are not parts of one save. Parts are numbered by a word such as "rank", or by one digit.
func (p position) countsWithinStep() bool { return nameCountsWithinStep(path.Base(p.series)) }

var nameCountsWithinStep = memoize(func(name string) bool {
	if thousands.MatchString(name) {
		return true
	}
	before, after, _ := strings.Cut(name, stepMark)
	if !epochLabel.MatchString(before) {
		return false
	}
	return slices.ContainsFunc(digits.FindAllStringIndex(after, -1), func(at []int) bool {
		label := after[:at[0]]
		return label == "." || strings.Contains(label, "batch") || (at[1]-at[0] > 1 && !runLabel.MatchString(label))
	})
})
