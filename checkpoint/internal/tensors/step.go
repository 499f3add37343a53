package tensors

import (
	"math"
	"strings"
)

var (
	// totalKeys count the steps of a whole training.
	totalKeys = []string{"global_step", "global_steps", "iter_num", "completed_steps", "num_updates"}
	// plainKeys may also count the steps of an epoch. "steps" and "iterations" are missing, because they often are the planned number.
	plainKeys = []string{"step", "iteration", "iter", "train_step", "current_step", "cur_step", "step_num", "n_iter", "itr", "it"}
)

// Step returns the training step that a file of torch.save states at its top level. Deeper keys belong to optimizers and configurations.
func Step(f File) (step uint64, isKnown bool) {
	a, err := openArchive((&budget{maxBytes}).open(f))
	if err != nil {
		return 0, false
	}
	if step, isKnown = findCount(a.root, totalKeys); isKnown {
		return step, true
	}
	step, isKnown = findCount(a.root, plainKeys)
	if !isKnown || a.root.get("epoch") == nil {
		return step, isKnown
	}
	// A count that starts anew in each epoch would hide progress. The optimizer's own count tells which kind it is.
	updates, isKnown := a.countUpdates()
	if !isKnown || updates > step+1 {
		return updates, isKnown
	}
	return step, true
}

func findCount(record *object, keys []string) (uint64, bool) {
	for _, key := range keys {
		if count, isNumber := record.get(key).(int64); isNumber && count >= 0 {
			return uint64(count), true
		}
	}
	return 0, false
}

// countUpdates returns the step that Adam and similar optimizers keep as a tensor in state[0]["step"].
func (a *archive) countUpdates() (updates uint64, isKnown bool) {
	a.walk(func(name string, v view) {
		if isKnown || !strings.HasSuffix(name, ".state..step") || v.floatType != single {
			return
		}
		if value, err := a.read(v); err == nil && len(value.data) == int(single.bytes) {
			count := math.Float32frombits(uint32(littleEndian(value.data)))
			if count >= 0 && count <= math.MaxInt32 {
				updates, isKnown = uint64(count), true
			}
		}
	})
	return updates, isKnown
}
