package policies

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// savesTrial is what a node would find in a directory.
type savesTrial struct {
	// List is in the order of the steps.
	List []save `json:"list"`
	// Newest is the path of the complete save with the highest step; empty if there is none.
	Newest string `json:"newest"`
	// Pointers say what each declared pointer holds.
	Pointers []string `json:"pointers,omitempty"`
}

type save struct {
	Step uint64 `json:"step"`
	Path string `json:"path"`
	// State is "complete", "partial", "unknown" or "diverged".
	State  string `json:"state"`
	Reason string `json:"reason,omitempty"`
}

func trySaves(ctx context.Context, dir string, layout *apiv1.SaveLayout) (*savesTrial, error) {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() { // A scan takes a missing directory for an empty one.
		return nil, fmt.Errorf("%s is not a directory that you can read; name the one that has the saves", dir)
	}
	root, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("find the working directory: %w", err)
	}
	found, err := store.Scan(ctx, store.Request{
		UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Directories: []string{root}, Layout: layout, SamplesWeights: true,
	})
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(found, func(a, b checkpoint.Found) int { return cmp.Compare(a.Step, b.Step) })
	t := &savesTrial{List: []save{}}
	for _, f := range found {
		s := save{Step: f.Step, Path: filepath.Join(dir, strings.TrimPrefix(f.Path, root)), Reason: f.Reason,
			State: notation.EnumWord(f.Verdict)}
		if f.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN {
			s.State = "diverged"
		} else if f.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE {
			t.Newest = s.Path
		}
		t.List = append(t.List, s)
	}
	if t.Newest != "" {
		for _, name := range layout.GetPointers() {
			t.Pointers = append(t.Pointers, describePointer(filepath.Join(filepath.Dir(t.Newest), name)))
		}
	}
	return t, nil
}

// maxPointerBytes is Linux's PATH_MAX.
const maxPointerBytes = 4096

func describePointer(path string) string {
	if target, err := os.Readlink(path); err == nil {
		return fmt.Sprintf("%s links to %s", path, target)
	}
	if info, err := os.Stat(path); err == nil && (!info.Mode().IsRegular() || info.Size() > maxPointerBytes) {
		return path + " is neither a link nor a small file"
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%s holds %.200q", path, strings.TrimSpace(string(text)))
}

func (t *savesTrial) addFields(f *cli.Fields) {
	f.Add("Newest save", "%s", cmp.Or(t.Newest, "none is complete"))
	for _, pointer := range t.Pointers {
		f.Add("Pointer", "%s", pointer)
	}
}

func (t *savesTrial) writeTable(a *cli.App) {
	if len(t.List) == 0 {
		return
	}
	table := cli.Table{Header: []string{"STEP", "PATH", "STATE"}, Right: map[int]bool{0: true}}
	for _, s := range t.List {
		table.Add(fmt.Sprint(s.Step), s.Path, strings.TrimSuffix(s.State+": "+s.Reason, ": "))
	}
	fmt.Fprintln(a.Out)
	table.Write(a.Out, a.Colour)
}
