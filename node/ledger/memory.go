package ledger

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/internal/protofile"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// load returns what earlier lives of the agent told of an attempt's checkpoints. What was put into the journal last may not be in the file.
func (k *Keeper) load(a Attempt) map[string]*nodev1.KnownCheckpoint {
	known := map[string]*nodev1.KnownCheckpoint{}
	record := new(nodev1.LedgerRecord)
	if err := protofile.Read(k.file(a.Name), record); err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.cfg.Log.Warn("the record of reported checkpoints is lost; reporting them again", "job", a.job(), "err", err)
	}
	for _, c := range record.GetKnown() {
		known[c.GetPath()] = c
	}
	b := &book{known: known}
	for _, report := range k.cfg.Unsent() {
		if c := report.GetCheckpointSeen().GetCheckpoint(); c != nil && report.GetJobId() == a.job() && proto.Equal(report.GetFence(), a.Order.GetFence()) {
			b.know(c)
		}
	}
	return known
}

func (k *Keeper) file(name string) string { return filepath.Join(k.cfg.Dir, name) }

// save writes what was told, so that a kill leaves the old file or the new one. If that fails some of it may be told twice, which changes nothing in the ledger.
func (k *Keeper) save(a Attempt, known map[string]*nodev1.KnownCheckpoint) {
	k.files.Lock()
	defer k.files.Unlock()
	err := os.MkdirAll(k.cfg.Dir, 0o700)
	if err == nil {
		err = protofile.Write(k.file(a.Name), &nodev1.LedgerRecord{Known: slices.Collect(maps.Values(known))})
	}
	if err != nil {
		k.cfg.Log.Warn("cannot save the record of reported checkpoints", "job", a.job(), "err", err)
	}
}

// remove deletes the file of an attempt that is over.
func (k *Keeper) remove(name string) {
	if err := os.Remove(k.file(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.cfg.Log.Warn("cannot remove an attempt's record of reported checkpoints", "attempt", name, "err", err)
	}
}

// Clean removes the files of all attempts that are not to be kept: those that were reaped when the agent was killed.
func (k *Keeper) Clean(keep func(name string) bool) {
	entries, err := os.ReadDir(k.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.cfg.Log.Warn("cannot list the records of reported checkpoints", "err", err)
	}
	for _, e := range entries {
		if !keep(e.Name()) {
			k.remove(e.Name())
		}
	}
}
