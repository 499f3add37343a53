package layout

import (
	"path"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A file such as model_2400.pt or 0002400.pt may be a checkpoint, a shard of data or one rank's file. Shards and ranks are numbered
// consecutively from 0, and data has no optimizer state.

// minPlainStep is the lowest number without a label that is taken for a step. The first rank to finish has no neighbors yet.
const minPlainStep = 100

// plainCounters returns the numbers of the files that are named with a plain counter.
func (d *dir) plainCounters() map[uint64]bool {
	counters := map[uint64]bool{}
	for _, e := range d.entries {
		if checkpoint.IsPlainCounter(e.name) {
			number, _ := stepInName(e.name)
			counters[number] = true
		}
	}
	return counters
}

// mayCountSteps reports whether a file's name is a plain counter that does not look like a rank's or a shard's.
func mayCountSteps(name string, counters map[uint64]bool) bool {
	if !checkpoint.IsPlainCounter(name) {
		return false
	}
	number, _ := stepInName(name)
	return number >= minPlainStep && !counters[number-1] && !counters[number+1]
}

// isMistakenCounter reports whether only a plain counter suggested a checkpoint, and the file's contents do not confirm it.
func (l *look) isMistakenCounter(f checkpoint.Found) bool {
	isGuess := f.Format == torchSave && l.o.Format != torchSave && l.o.Only == "" && checkpoint.IsPlainCounter(path.Base(f.Path))
	return isGuess && f.Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !f.Settling && !f.Unread
}
