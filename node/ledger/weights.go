package ledger

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	// manifestResolution is how long after a save another one can have the same manifest, whose times are whole seconds.
	manifestResolution = time.Second

	// These say how often a job that saves quickly is scanned: scansPerSave times between two saves, but with pauses of at least
	// leastPause, and of pauseFactor times what a scan takes.
	scansPerSave = 3
	leastPause   = 2 * time.Second
	pauseFactor  = 5
	// settledAfter is just above the time for which package layout waits for late ranks.
	settledAfter = 16 * time.Second

	diverged = apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN
)

// inspector is a Files that can look at one checkpoint.
type inspector interface {
	inspect(ctx context.Context, r store.Request, path string) ([]checkpoint.Found, error)
}

func (Disk) inspect(ctx context.Context, r store.Request, path string) ([]checkpoint.Found, error) {
	return store.Inspect(ctx, r, path)
}

// samplesWeights reports whether the job's saves are sampled at all.
func (a Attempt) samplesWeights() bool {
	return policy.Watches(a.spec(), policy.NaNWeights)
}

// racesNaN reports whether NaN weights must be found before the program has replaced its sound saves: the controllers then end the
// attempt, or record that they would have.
func (a Attempt) racesNaN() bool {
	return a.samplesWeights() && (policy.Acts(a.spec(), policy.NaNWeights) || policy.Observes(a.spec()))
}

// sampleWeights sets the weights of the entries that have not been reported as they are, newest first, until ctx ends.
//
// A checkpoint that has diverged gets its verdict without the usual wait for late ranks. A program that keeps only its last few saves
// would delete the sound ones meanwhile.
func (b *book) sampleWeights(ctx context.Context, a Attempt, entries []*apiv1.Checkpoint) {
	if !a.samplesWeights() {
		return
	}
	if b.samples == nil {
		b.samples = map[string]checkpoint.Found{}
	}
	maps.DeleteFunc(b.samples, func(path string, _ checkpoint.Found) bool { return b.before[path].hash == "" })
	wanted, _ := splitNewest(slices.DeleteFunc(slices.Clone(entries), func(c *apiv1.Checkpoint) bool { return !b.needsSample(a, c) }))
	for _, c := range slices.Backward(wanted) {
		sample := b.sampleOnce(ctx, a, c)
		c.Weights = sample.Weights
		cannotWait := b.outpacesSettling && isOneFile(c) && sample.Verdict == complete
		if (c.Weights == diverged || cannotWait) && b.settling[c.GetPath()] {
			c.Verdict, c.Reason = sample.Verdict, sample.Reason
		}
	}
}

// noteReplaced finds out from a new scan whether the program has replaced a whole file before it had settled. Such a
// program would never have a complete checkpoint, so its files are from then on judged by their contents alone.
func (b *book) noteReplaced(found []checkpoint.Found) {
	for _, c := range b.found {
		isSame := func(f checkpoint.Found) bool { return f.Path == c.GetPath() && f.Manifest == c.GetManifestHash() }
		if b.settling[c.GetPath()] && isOneFile(c) && len(found) > 0 && !slices.ContainsFunc(found, isSame) {
			b.outpacesSettling = true
		}
	}
}

// isOneFile goes by the times too, because a directory of shards may have a file's name.
func isOneFile(c *apiv1.Checkpoint) bool {
	return slices.Contains([]string{".pt", ".pth", ".ckpt", ".tar"}, filepath.Ext(c.GetPath())) && c.GetSaveMs() == 0
}

func (b *book) needsSample(a Attempt, c *apiv1.Checkpoint) bool {
	known := b.known[c.GetPath()]
	if known.GetVerdict() == c.GetVerdict() && known.GetManifestHash() == c.GetManifestHash() {
		return false
	}
	if isSampledByScan := c.GetWeights() != apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_UNSPECIFIED; isSampledByScan {
		return false
	}
	return c.GetVerdict() == complete || c.GetVerdict() == unknown || b.settling[c.GetPath()] && a.racesNaN()
}

// sampleOnce returns the zero value if the files cannot be read, or have changed since the scan.
func (b *book) sampleOnce(ctx context.Context, a Attempt, c *apiv1.Checkpoint) checkpoint.Found {
	isSameSave := func(f checkpoint.Found) bool { return f.Path == c.GetPath() && f.Manifest == c.GetManifestHash() }
	if sample := b.samples[c.GetPath()]; isSameSave(sample) {
		return sample
	}
	files, canInspect := b.k.cfg.Files.(inspector)
	r, err := b.request(a)
	if !canInspect || err != nil || ctx.Err() != nil {
		return checkpoint.Found{}
	}
	r.Format, r.Since, r.SamplesWeights = c.GetFormat(), time.Time{}, true
	isFinal := clustertime.Now().Sub(c.GetModifyTime().AsTime()).Abs() >= manifestResolution
	found, err := files.inspect(ctx, r, c.GetPath())
	at := slices.IndexFunc(found, isSameSave)
	if at < 0 {
		b.k.cfg.Log.Info("a checkpoint's weights were not sampled, because it has changed or cannot be read",
			"job", a.job(), "path", c.GetPath(), "err", err)
		return checkpoint.Found{}
	}
	if isFinal {
		b.samples[c.GetPath()] = found[at]
	}
	return found[at]
}

// pauseBeforeScan is the interval, or less if the job saves so quickly that it could delete its last sound checkpoint within one.
// ran is how long the attempt has run: until it has saved twice, that is all there is to go by.
func (b *book) pauseBeforeScan(a Attempt, ran time.Duration) time.Duration {
	if !a.Started || !a.racesNaN() || a.options().GetScanIntervalS() > 0 {
		return a.interval()
	}
	betweenSaves := ran
	saves := slices.SortedFunc(slices.Values(b.found), func(x, y *apiv1.Checkpoint) int {
		return y.GetModifyTime().AsTime().Compare(x.GetModifyTime().AsTime())
	})
	if before := slices.IndexFunc(saves, func(c *apiv1.Checkpoint) bool { return c.GetStep() != saves[0].GetStep() }); before > 0 {
		last := saves[0].GetModifyTime().AsTime()
		betweenSaves = min(ran, max(last.Sub(saves[before].GetModifyTime().AsTime()), clustertime.Now().Sub(last)))
	}
	pause := betweenSaves / scansPerSave
	if len(saves) > 0 && b.settling[saves[0].GetPath()] { // A program that keeps one save may replace it soon after.
		pause = min(pause, settledAfter-clustertime.Now().Sub(saves[0].GetModifyTime().AsTime()))
	}
	return min(a.interval(), max(pause, leastPause, pauseFactor*b.scanTook))
}
