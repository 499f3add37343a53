package savesearch

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Evidence says how well a checkpoint is tied to the job.
type Evidence int

// The kinds of evidence, weakest first.
const (
	// Foreign is an input, or was written while the job wrote too little.
	Foreign Evidence = iota
	// Unwatched was written while no samples were taken.
	Unwatched
	// Copied was written while a tool such as cp wrote enough.
	Copied
	// Simultaneous was written while a program of the job wrote enough. Another job may have done so too.
	Simultaneous
	// Certain was seen open for writing, or is Simultaneous and just where the program was told to save.
	Certain
)

const (
	// clockSlack is by how much a file's time may differ from that of its write calls.
	clockSlack = 2 * time.Second
	// unevenness is by what factor this node may write less than an equal share of a checkpoint.
	unevenness = 4
	// slowestBytesPerSecond tells how long before its time a large file may have been begun.
	slowestBytesPerSecond = 10 << 20
)

var (
	inCache   = regexp.MustCompile(`/(\.cache|models--[^/]*|datasets--[^/]*)/|/(pretrained[^/]*|downloads?|cache)/[^/]*$`)
	temporary = regexp.MustCompile(`\.(orbax-checkpoint-)?tmp[^/]*`)
)

// Weigh returns the evidence that the job has saved a checkpoint. hasEnded says that no further sample will come.
func (w *Watch) Weigh(f checkpoint.Found, hasEnded bool) Evidence {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isInput(f.Path) {
		return Foreign
	}
	if w.wasOpenSince(f.Path, time.Time{}) {
		return Certain
	}
	share := f.Bytes / (unevenness * w.nodes)
	from := f.First.Add(-clockSlack - time.Duration(share/slowestBytesPerSecond)*time.Second)
	to := f.Last.Add(clockSlack)
	isEnough := w.sumPrograms(from, to) > share
	switch {
	case f.Last.Before(w.began):
		return Unwatched
	case isEnough && w.isOutput(f.Path):
		return Certain
	case isEnough:
		return Simultaneous
	case w.sum(from, to).byTools > share:
		return Copied
	case hasEnded && f.Last.After(w.programSeen.Add(-clockSlack)): // The count of a lost supervisor is missing.
		return Unwatched
	}
	return Foreign
}

// isOutput reports whether the job's arguments or variables lead to a checkpoint or to its own directory.
func (w *Watch) isOutput(path string) bool {
	dir := filepath.Dir(path)
	run := strings.TrimSuffix(dir, "/checkpoints")
	for name, r := range w.names {
		namesRun := r == label && filepath.Base(name) == filepath.Base(run)
		if namesRun || r == output && slices.Contains([]string{path, dir, run}, name) {
			return true
		}
	}
	return false
}

// isInput goes by the nearest directory whose role is known.
func (w *Watch) isInput(path string) bool {
	dir := path
	for dir != "/" && w.names[dir] <= mentioned {
		dir = filepath.Dir(dir)
	}
	return w.names[dir] == input || inCache.MatchString("/"+strings.TrimPrefix(path, dir))
}

// Choose returns the directories in which the job saves, given what a search has found.
//
// One full training state that a program has written is enough. Weights alone and copies may be a model that the job
// has fetched, so they count only when a later step follows.
func (w *Watch) Choose(found []checkpoint.Found) []string {
	var certain, likely []string
	earlier := map[string]checkpoint.Found{}
	slices.SortFunc(found, func(a, b checkpoint.Found) int { return a.Last.Compare(b.Last) })
	for _, f := range found {
		evidence, dir := w.Weigh(f, false), filepath.Dir(f.Path)
		isOthers := evidence < Copied || f.OtherUser && evidence != Certain
		if isOthers || f.Unread || f.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL {
			continue
		}
		first, hasFirst := earlier[dir]
		if !hasFirst {
			earlier[dir] = f
		}
		isState := f.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !f.WeightsOnly
		continues := hasFirst && f.Step > first.Step && f.First.Sub(first.Last) >= time.Second
		switch {
		case (!isState || evidence == Copied) && !continues:
		case evidence == Certain:
			certain = append(certain, dir)
		default:
			likely = append(likely, dir)
		}
	}
	if len(certain) > 0 {
		likely = certain
	}
	slices.Sort(likely)
	return slices.Compact(likely)
}
