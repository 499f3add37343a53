package tensors

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Each file and each tensor costs a few round trips to a file server. These bounds keep a sample within seconds.
const (
	maxSources = 8
	maxPerRole = 64
)

// maxPadding is the most values with which Megatron-LM pads its optimizer's state. It saves them as pieces of
// their own, uninitialised.
const maxPadding = 128

// Verdict is what a sample shows.
type Verdict int

// The verdicts.
const (
	Unknown Verdict = iota
	Finite
	NaN
)

// tensor is a tensor that can be sampled. read returns an empty window for a scalar, or a type that is not sampled.
type tensor struct {
	name string
	read func() (window, error)
}

// Sample judges the weights in the files of a checkpoint, which are sorted by path. isTrainingState says that the files are known to hold
// a model: then tensors with unusual names count too.
func Sample(files []File, picks *Picks, isTrainingState bool) Verdict {
	d := &directory{files, picks, budget{maxBytes}}
	sources := chooseSources(files, picks.Variation)
	var t tally
	for _, source := range sources {
		listed, err := d.listTensors(source)
		t.hasUnlistedFile = t.hasUnlistedFile || err != nil
		var byRole [ignored + 1][]tensor
		for _, one := range listed {
			role := roleOf(one.name)
			byRole[role] = append(byRole[role], one)
		}
		for role := range ignored {
			byRole[role] = spread(byRole[role], maxPerRole/len(sources), 0)
		}
		for _, one := range interleave(byRole[:ignored]) { // The budget may end early.
			t.add(one)
		}
	}
	return t.conclude(isTrainingState)
}

func (d *directory) listTensors(source File) ([]tensor, error) {
	switch {
	case path.Ext(source.Path) == ".safetensors":
		return listSafetensors(d.open(source))
	case path.Ext(source.Path) == ".metadata":
		return d.listDistributed(source)
	case path.Base(source.Path) == "_METADATA":
		return d.listOrbax(path.Dir(source.Path))
	}
	return listArchive(d.open(source))
}

var (
	// sourceName is a file that lists tensors.
	sourceName = lazyregexp.New(`\.(safetensors|pt|pth|bin|ckpt|tar|metadata)$|(^|/)_METADATA$`)
	// sideFile has no weights, although its tensors may be named after them.
	sideFile = lazyregexp.New(`(?i)(^|/)(rng|scheduler|scaler|training_args|metrics?|grads?|gradients?|masks)[^a-z]`)
	digits   = lazyregexp.New(`\d+`)
)

// chooseSources returns the files to sample: some of each kind, where the files of a kind differ only in their numbers.
func chooseSources(files []File, variation uint64) []File {
	var kinds [][]File
	places := map[string]int{}
	for _, f := range files {
		mayListTensors := len(files) == 1 || sourceName.MatchString(f.Path)
		if !mayListTensors || sideFile.MatchString(f.Path) {
			continue
		}
		kind := digits.ReplaceAllString(f.Path, "")
		if _, isKnown := places[kind]; !isKnown {
			places[kind] = len(kinds)
			kinds = append(kinds, nil)
		}
		kinds[places[kind]] = append(kinds[places[kind]], f)
	}
	slices.SortStableFunc(kinds, func(a, b []File) int { return cmp.Compare(b[0].Size, a[0].Size) })
	for i := range kinds {
		shift := variation
		if hasLayers := strings.Contains(kinds[i][0].Path, "-of-"); hasLayers { // Other numbered files are those of ranks.
			shift = 0
		}
		kinds[i] = spread(kinds[i], max(1, maxSources/len(kinds)), shift)
	}
	chosen := interleave(kinds)
	return chosen[:min(len(chosen), maxSources)]
}

// spread returns at most n items from all over a list. Without a shift it begins with the last one, because a model's
// last layer is rarely frozen. The distances vary, so that it does not meet the same member of every layer.
func spread[T any](all []T, n int, shift uint64) (chosen []T) {
	n = min(n, len(all))
	for i := range n {
		fromEnd := (i*len(all)/n + i%(len(all)/n) + int(shift%uint64(len(all)))) % len(all)
		chosen = append(chosen, all[len(all)-1-fromEnd])
	}
	return chosen
}

// interleave returns the first item of each list, then the second of each, and so on.
func interleave[T any](lists [][]T) (all []T) {
	for i, hasMore := 0, true; hasMore; i++ {
		hasMore = false
		for _, list := range lists {
			if i < len(list) {
				all, hasMore = append(all, list[i]), true
			}
		}
	}
	return all
}

// tally counts the sampled tensors by their verdicts.
type tally struct {
	weights, unclear [NaN + 1]int
	// nanScraps counts the pieces of an optimizer's state that have NaN, but are small enough to be padding.
	nanScraps       int
	finiteStates    int
	hasUnlistedFile bool
}

func (t *tally) add(one tensor) {
	counts := &t.weights
	if roleOf(one.name) == unclear {
		counts = &t.unclear
	}
	switch values, err := one.read(); {
	case errors.Is(err, errBudget):
	case err != nil:
		counts[Unknown]++
	case len(values.data) == 0:
	case roleOf(one.name) == optimizerState:
		t.addOptimizerState(values)
	default:
		counts[values.judge()]++
	}
}

func (t *tally) addOptimizerState(values window) {
	verdict, mayBePadding := values.judge(), int64(len(values.data)) <= maxPadding*values.bytes
	if verdict == NaN && mayBePadding {
		t.nanScraps++
		return
	}
	t.weights[verdict]++
	if verdict == Finite {
		t.finiteStates++
	}
}

// conclude goes by the tensors that are weights for certain. Only if there are none does the majority of the others decide.
func (t *tally) conclude(isTrainingState bool) Verdict {
	switch {
	case t.weights[NaN] > 0, t.nanScraps > t.finiteStates:
		return NaN
	case t.weights[Unknown]+t.nanScraps > 0:
		return Unknown
	case t.weights[Finite] > 0:
		return Finite
	case !isTrainingState || t.hasUnlistedFile:
		return Unknown
	case t.unclear[NaN] > t.unclear[Finite]+t.unclear[Unknown]:
		return NaN
	case t.unclear[Finite] > 0 && t.unclear[NaN]+t.unclear[Unknown] == 0:
		return Finite
	}
	return Unknown
}
