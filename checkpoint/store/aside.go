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

// Rules are what Arrange may do, and what it knows of the job's past.
type Rules = aside.Rules

// Arrange moves the job's own torn, skipped and abandoned checkpoints out of its program's sight, and corrects pointers such as
// "latest". No attempt of the job may be able to write. An interrupted call is finished by the next one.
//
// It returns the entries whose aside_path or aside_message has changed, also beside an error, and one finding for each kind of change
// that it has made, or would have.
func Arrange(ctx context.Context, r Request, ledger []*apiv1.Checkpoint, rules Rules) ([]*apiv1.Checkpoint, []*apiv1.Finding, error) {
	a, err := r.move(ctx, order{Verb: verbSetAside, Ledger: ledger, Rules: rules})
	return a.Moved, a.Findings, err
}

// BringBack undoes Arrange for the entries that can be resumed from again, and for those that are marked as restored. It returns
// the entries that have changed, as Arrange does.
func BringBack(ctx context.Context, r Request, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error) {
	a, err := r.move(ctx, order{Verb: verbBringBack, Ledger: ledger})
	return a.Moved, err
}

func (r *Request) move(ctx context.Context, o order) (*answer, error) {
	if len(o.Ledger) == 0 || len(r.Directories) == 0 {
		return &answer{}, nil
	}
	o.Path, o.Declared, o.Known = r.declared()[0], r.declared(), r.known()
	return r.run(ctx, o, verifyLimit)
}

func (o *order) asideJob(a *answer) aside.Job {
	return aside.Job{
		Directories: o.Declared, Ledger: o.Ledger, Judge: o.judgeEntry, Refresh: revalidatePath, Layout: o.Known.Layout, Rules: o.Rules,
		Note: a.addFinding,
	}
}

// maxEvidence is the protocol's bound on the message of a finding, in bytes.
const maxEvidence = 1024

// addFinding adds evidence to the finding of its kind, as far as that has room.
func (a *answer) addFinding(kind apiv1.FindingKind, evidence string) {
	at := slices.IndexFunc(a.Findings, func(f *apiv1.Finding) bool { return f.Kind == kind })
	if at < 0 {
		a.Findings = append(a.Findings, &apiv1.Finding{Kind: kind, Message: evidence})
		return
	}
	f := a.Findings[at]
	if longer := f.Message + "; " + evidence; len(longer) <= maxEvidence && !slices.Contains(strings.Split(f.Message, "; "), evidence) {
		f.Message = longer
	}
}

// judgeEntry returns what is at an entry's path now; nil if it is no checkpoint.
func (o *order) judgeEntry(c *apiv1.Checkpoint) (*checkpoint.Found, error) {
	isJudged := func(f checkpoint.Found) bool {
		return f.Path == c.GetPath() && f.Manifest == c.GetManifestHash() && f.Format == formatToCheck(c)
	}
	if i := slices.IndexFunc(o.Known.Torn, isJudged); i >= 0 {
		return &o.Known.Torn[i], nil
	}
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
		found := o.judge(e.AsidePath, layout.Options{Each: several, Root: e.Path, Format: e.Format, Entered: e.Manifest})
		isSame = len(found) == 1 && found[0].Manifest == e.Manifest
	}
	if !isSame {
		return "its files changed after they were set aside", "", nil
	}
	return "", e.Manifest, nil
}
