package checkpoint

import (
	"cmp"
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var (
	// quantity is a number in a path: its whole part, its fraction, and a k or M that ends a word.
	quantity = regexp.MustCompile(`(\d+)(?:\.(\d+))?(?:([kKmM])(?:\b|_))?`)
	// epochLabel ends the text before the number of an epoch.
	epochLabel = regexp.MustCompile(`(?i)(?:epoch|(?:^|[^a-z])ep)[-_=]?$`)
	// counterLabel is a word that says that the number after it counts training.
	counterLabel = regexp.MustCompile(`(?i)(?:step|iter|iteration|epoch|update|(?:^|[^a-z])ep)s?[-_=]?\d`)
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
	// family is the path without its numbers. Unlike a series, it does not depend on which number is the step.
	family string
	// counters are the whole numbers from left to right, without measurements.
	counters []uint64
	// hasStep is set if the step is one of the counters, and not a piece of a measurement or of a fraction.
	hasStep bool
}

// readNumbers reads the path of a checkpoint with the given step.
func readNumbers(p string, step uint64) reading {
	p = maskMeasurements(p)
	r := reading{progress: progress{step: step}}
	var family strings.Builder
	end := 0
	for _, at := range quantity.FindAllStringSubmatchIndex(p, -1) {
		before, whole, fraction, unit := p[end:at[0]], submatch(p, at, 1), submatch(p, at, 2), submatch(p, at, 3)
		end = max(at[3], at[5], at[7])
		family.WriteString(before + stepMark)
		number, err := strconv.ParseUint(whole, 10, 64)
		if err != nil || (fraction != "" && unit == "") {
			continue
		}
		value := scale(whole, fraction, unit)
		r.counters = append(r.counters, value)
		if number == step {
			r.step, r.hasStep = value, true
		}
		if epochLabel.MatchString(before) {
			r.epoch, r.hasEpoch = value, true
		}
	}
	r.family = family.String() + p[end:]
	return r
}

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

// countsWithinEpoch reports whether the series' step is an epoch, and a further number counts the saves of that epoch, as in
// epoch_2_batch_300.pt. Such series are not parts of one save. Parts are numbered by a word such as "rank", or by one digit.
func (p position) countsWithinEpoch() bool {
	name := path.Base(p.series)
	before, after, _ := strings.Cut(name, stepMark)
	if !epochLabel.MatchString(before) {
		return false
	}
	return slices.ContainsFunc(digits.FindAllStringIndex(after, -1), func(at []int) bool {
		label := after[:at[0]]
		return strings.Contains(label, "batch") || (at[1]-at[0] > 1 && !runLabel.MatchString(label))
	})
}
