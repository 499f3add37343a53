package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/layout"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// These say how long the file system may leave a call without any answer.
const (
	lookLimit   = 5 * time.Minute
	verifyLimit = 45 * time.Second
	removeLimit = 30 * time.Minute // deleting terabytes is slow
)

// Request says where to look, as whom, and what is known about who writes there.
type Request struct {
	// Directories are absolute paths, as the job declared them.
	Directories []string
	// UID, GID and Groups are the job's user. They matter if the caller is root; other callers can look only as themselves.
	UID, GID uint32
	Groups   []uint32
	// Format is the layout to expect; unspecified means any.
	Format apiv1.CheckpointFormat
	// Layout, if set, is the job's description of its saves, and has passed policy.CheckLayout. No other layout is then looked for.
	Layout *apiv1.SaveLayout
	// Since leaves out checkpoints that are older by the cluster's time; zero leaves out none.
	Since time.Time
	// IsShallow looks only for checkpoints that are directly in the directories.
	IsShallow bool
	// Writing tells that tasks live that may write there: what has just changed is not complete.
	Writing bool
	// Settled has, by path, the manifest hashes of checkpoints that were complete before. Unchanged, they are complete while tasks write.
	// Since never leaves them out.
	Settled map[string]string
	// LikelyRanks is the number of processes that the job's allocation suggests, or 0. It can confirm that all ranks saved,
	// never refute it.
	LikelyRanks int
	// SamplesWeights has a few megabytes read of each checkpoint, to find out whether its weights are finite.
	SamplesWeights bool
	// KeepsTimes forbids setting an access time to read an NFS server's clock. That clock is then taken to be right.
	KeepsTimes bool
	// Keep is the number of steps of each series that Review spares. If it is not 0, Remove removes only what Review allows.
	Keep uint32
	// Depth says how much work a Scan or a Search gives to checkpoints that are older than a sound one.
	Depth layout.Depth
	// Recorded has, by path, the checkpoints that a scan has found complete. While they are unchanged, little of them is read.
	Recorded map[string]layout.Recorded
	// Rejected are the manifest hashes of complete checkpoints that the job does not resume from.
	Rejected []string
	// Torn are checkpoints that a Scan has just judged file by file, after their last writer had ended. Arrange does
	// not judge them again.
	Torn []checkpoint.Found
	// Limit is how long the file system may leave it without any answer; 0 means the default of the call.
	Limit time.Duration
	// Memory makes the next Scan of the same directories cheap. One for each job; not for use by several goroutines at once. May be nil.
	Memory *Memory
}

// Memory is what Scan remembers. The zero value is ready for use.
type Memory struct{ looks map[string]json.RawMessage }

// Clone returns a copy for another goroutine.
func (m *Memory) Clone() *Memory { return &Memory{maps.Clone(m.looks)} }

// maxMemory bounds what is remembered of a directory, in bytes: about 10,000 checkpoints.
const maxMemory = 32 << 20

// Scan finds the checkpoints below the directories and judges them, ordered by directory and path; paths are absolute. The directories themselves
// are none, whatever they are called. One that does not exist yet has none. What can't be read is among them, with Unread set and a sentence; an
// error says that directories could not be looked at, because they did not answer in time for example: it hides not those of the others.
func Scan(ctx context.Context, r Request) ([]checkpoint.Found, error) {
	var all []checkpoint.Found
	var failed []error
	for _, dir := range r.Directories {
		o := order{Verb: verbScan, Path: filepath.Clean(dir), Declared: r.declared(), Known: r.known()}
		if r.Memory != nil {
			o.Memory = r.Memory.looks[o.Path]
			o.Remember = true
		}
		a, err := r.run(ctx, o, lookLimit)
		if err != nil {
			failed = append(failed, err)
			continue
		}
		if r.Memory != nil && len(a.Memory) <= maxMemory {
			if r.Memory.looks == nil {
				r.Memory.looks = map[string]json.RawMessage{}
			}
			r.Memory.looks[o.Path] = a.Memory
		}
		all = append(all, a.Found...)
	}
	for i := range all {
		if f := &all[i]; f.Settling && r.Settled[f.Path] == f.Manifest {
			f.Verdict, f.Reason, f.Settling = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE, "", false
		}
	}
	return all, errors.Join(failed...)
}

// Inspect judges what lies at a path that a person or a program named: the checkpoint there, or those below it. With Format DECLARED whatever
// is there is taken for a complete checkpoint, which gives it its manifest. Directories of the request don't matter.
func Inspect(ctx context.Context, r Request, path string) ([]checkpoint.Found, error) {
	a, err := r.run(ctx, order{Verb: verbInspect, Path: filepath.Clean(path), Known: r.known()}, lookLimit)
	if err == nil && len(a.Found) == 0 {
		err = fmt.Errorf("there is no checkpoint at %s in a layout that Muster knows", path)
	}
	return a.Found, err
}

// Check is what Verify found.
type Check struct {
	// Path of the first entry that is as it was entered, and its manifest; empty if there is none.
	Path, Manifest string
	// Torn are the entries before it, which are not.
	Torn []Torn
}

// Torn is an entry that can't be resumed from any more, and why, in one sentence.
type Torn struct{ Path, Reason string }

// Verify looks at entries of the ledger again, in the order given, until one is as it was entered. An error says that nothing is known, because
// a file system does not answer or can't be read: no entry is torn by that, and another node may see it. An entry that is one of the directories
// of the request, or above one, is never resumed from.
func Verify(ctx context.Context, r Request, entries []*apiv1.Checkpoint) (*Check, error) {
	o := order{Verb: verbVerify, Known: r.known()}
	o.Known.Writing = false
	none := &Check{}
	for _, e := range entries {
		if checkpoint.Holds(filepath.Clean(e.GetPath()), r.declared()) {
			none.Torn = append(none.Torn, Torn{e.GetPath(), "it is, or contains, a --checkpoint-dir of the job: checkpoints are the entries inside it"})
			continue
		}
		o.Entries = append(o.Entries, entry(e))
	}
	if len(o.Entries) == 0 {
		return none, nil
	}
	a, err := r.run(ctx, o, verifyLimit)
	if err != nil {
		return nil, err
	}
	if a.Check == nil {
		return nil, errors.New("the checkpoint scan returned no result")
	}
	a.Check.Torn = append(none.Torn, a.Check.Torn...)
	return a.Check, nil
}

// Remove removes the files of entries of the ledger that retention gives up. Each must lie below one of the directories and be as it was entered, by
// its manifest; otherwise it stays, and the error says why. What is one of the directories, or above one, always stays. They vanish at once, by a change of name, before their files are removed; what an
// interrupted call left is removed by the next one there. A path that is gone is no error.
func Remove(ctx context.Context, r Request, entries []*apiv1.Checkpoint) error {
	if r.Keep > 0 {
		return removeReviewed(ctx, r, entries)
	}
	o := order{Verb: verbRemove, Declared: r.declared(), Known: known{Layout: r.Layout}}
	for _, e := range checkpoint.InRemovalOrder(entries) {
		path := filepath.Clean(e.GetPath())
		if checkpoint.Holds(path, o.Declared) {
			return fmt.Errorf("%s is not removed: it is, or contains, a --checkpoint-dir of the job; name a checkpoint inside it", path)
		}
		below := ""
		for _, dir := range r.Directories {
			if rest, ok := strings.CutPrefix(path, strings.TrimSuffix(filepath.Clean(dir), "/")+"/"); ok && filepath.IsLocal(rest) {
				below = filepath.Clean(dir)
			}
		}
		if below == "" {
			return fmt.Errorf("%s is not removed: it is outside the job's --checkpoint-dir directories", path)
		}
		o.Remove = append(o.Remove, removal{below, entry(e)})
	}
	if len(entries) == 0 {
		return nil
	}
	_, err := r.run(ctx, o, removeLimit)
	return err
}

func entry(e *apiv1.Checkpoint) entered {
	return entered{
		Path: filepath.Clean(e.GetPath()), Format: formatToCheck(e), Verdict: e.GetVerdict(), Manifest: e.GetManifestHash(),
		Bytes: e.GetBytes(), AsidePath: e.GetAsidePath(),
	}
}

// formatToCheck returns the format by which an entry's files are judged again. A commit stands in for the marker of a described save.
func formatToCheck(e *apiv1.Checkpoint) apiv1.CheckpointFormat {
	if e.GetFormat() == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED && checkpoint.IsCommitted(e) {
		return apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
	}
	return e.GetFormat()
}

// declared returns the directories in their shortest form.
func (r *Request) declared() (dirs []string) {
	for _, dir := range r.Directories {
		dirs = append(dirs, filepath.Clean(dir))
	}
	return dirs
}

func (r *Request) known() known {
	return known{
		Format: r.Format, Since: r.Since, Spared: slices.Collect(maps.Keys(r.Settled)),
		Writing: r.Writing, LikelyRanks: r.LikelyRanks,
		SamplesWeights: r.SamplesWeights, IsShallow: r.IsShallow, Layout: r.Layout, KeepsTimes: r.KeepsTimes,
		Depth: r.Depth, Recorded: r.Recorded, Rejected: r.Rejected, Torn: r.Torn,
	}
}
