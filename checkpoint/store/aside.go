package store

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/layout"
	"github.com/muster-hpc/muster/checkpoint/store/internal/aside"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	verbSetAside  = "set aside"
	verbBringBack = "bring back"
)

// SetAside moves the job's own torn, skipped and abandoned checkpoints out of its program's sight, and corrects pointers such as
// "latest". No attempt of the job may be able to write. It returns the entries whose aside_path or aside_message has changed, also
// beside an error. An interrupted call is finished by the next one.
func SetAside(ctx context.Context, r Request, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error) {
	return r.move(ctx, verbSetAside, ledger)
}

// BringBack undoes SetAside for the entries that can be resumed from again, and for those that are marked as restored. Its results are
// those of SetAside.
func BringBack(ctx context.Context, r Request, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error) {
	return r.move(ctx, verbBringBack, ledger)
}

func (r *Request) move(ctx context.Context, verb string, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error) {
	if len(ledger) == 0 || len(r.Directories) == 0 {
		return nil, nil
	}
	a, err := r.run(ctx, order{Verb: verb, Path: r.declared()[0], Declared: r.declared(), Known: r.known(), Ledger: ledger}, verifyLimit)
	return a.Moved, err
}

func (o *order) asideJob() aside.Job {
	return aside.Job{Directories: o.Declared, Ledger: o.Ledger, Judge: o.judgeEntry, Refresh: revalidatePath}
}

// judgeEntry returns what is at an entry's path now; nil if it is no checkpoint.
func (o *order) judgeEntry(c *apiv1.Checkpoint) (*checkpoint.Found, error) {
	o.Known.Format, o.Known.Since = formatToCheck(c), time.Time{}
	entered := ""
	if c.GetVerdict() == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE {
		entered = c.GetManifestHash()
	}
	found, err := o.inspect(c.GetPath(), entered)
	if i := slices.IndexFunc(found, func(f checkpoint.Found) bool { return f.Path == c.GetPath() }); i >= 0 {
		return &found[i], nil
	}
	if isAbsent(err) {
		return nil, nil
	}
	return nil, err
}

// isAside reports whether an entry's files are where they were set aside. A person may have moved them back.
func (e entered) isAside() bool {
	if !strings.HasPrefix(filepath.Base(filepath.Dir(e.AsidePath)), aside.Prefix) {
		return false
	}
	revalidatePath(e.AsidePath)
	_, err := os.Lstat(e.AsidePath)
	return !errors.Is(err, fs.ErrNotExist)
}

// compareAside is compare for files that are set aside. Their verdict depends on their name and their neighbors, so it is left to the
// check before the resume, when they are back.
func (o *order) compareAside(e entered) (reason, manifest string, err error) {
	info, err := os.Lstat(e.AsidePath)
	if err != nil {
		return "", "", err
	}
	isSame := uint64(info.Size()) == e.Bytes
	if info.IsDir() {
		found := judge(e.AsidePath, layout.Options{Each: several, Root: e.Path, Format: e.Format, Entered: e.Manifest}, o.ClockOffset)
		isSame = len(found) == 1 && found[0].Manifest == e.Manifest
	}
	if !isSame {
		return "its files changed after they were set aside", "", nil
	}
	return "", e.Manifest, nil
}
