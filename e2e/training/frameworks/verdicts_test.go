//go:build integration

package frameworks

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/layout"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const complete = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE

// scenario is one way of saving. Its name is a key of CASES in the framework's script, which saves steps 2 and 4.
type scenario struct {
	name string
	// needsPrevious is set where a checkpoint does not record which files belong to it, so that only the previous checkpoint
	// shows that one is missing. All other scenarios are damaged after the previous checkpoint was removed.
	needsPrevious bool
}

func TestPyTorchVerdictsAgree(t *testing.T) {
	t.Parallel()
	w := startWorker(t, "pytorch", true)
	testScenarios(t, w, []scenario{
		{name: "dcp"},
		{name: "dcp-dedup"},
		{name: "dcp-threads"},
		{name: "dcp-file-per-item"},
		{name: "dcp-no-collectives", needsPrevious: true},
		{name: "dcp-async"},
		{name: "torch-save"},
		{name: "trainer"},
		{name: "trainer-ranks"},
		{name: "trainer-overflow"},
		{name: "trainer-sharded"},
		{name: "accelerate"},
		{name: "accelerate-ranks"},
		{name: "accelerate-two-models", needsPrevious: true},
		{name: "accelerate-unsaved-scheduler"},
		{name: "lightning"},
		{name: "lightning-sharded"},
	})
}

func TestOrbaxVerdictsAgree(t *testing.T) {
	t.Parallel()
	w := startWorker(t, "orbax", false)
	testScenarios(t, w, []scenario{
		{name: "manager"},
		{name: "zarr3"},
		{name: "no-ocdbt"},
		{name: "no-ocdbt-zarr3"},
		{name: "mixed"},
		{name: "mixed-no-ocdbt"},
		{name: "standard"},
		{name: "v1"},
		{name: "v1-training"},
		{name: "deep-tree"},
	})
}

func testScenarios(t *testing.T, w *worker, scenarios []scenario) {
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) { testScenario(t, w, s) })
	}
}

func testScenario(t *testing.T, w *worker, s scenario) {
	root := t.TempDir()
	saved, err := w.call(t, s.name, "save", root)
	must(t, err)
	found := judge(root)
	if len(found) != 2 || found[0].Step != 2 || found[1].Step != 4 {
		t.Fatalf("want the checkpoints of steps 2 and 4, found %+v", found)
	}
	previous, newest := found[0], found[1]
	if previous.Verdict != complete {
		t.Errorf("undamaged %s is %v: %s", previous.Path, previous.Verdict, previous.Reason)
	}
	if !s.needsPrevious {
		must(t, os.RemoveAll(filepath.Join(root, previous.Path)))
	}

	// check asks the framework to resume if Muster says complete, and returns Muster's verdict.
	check := func(root, condition string) (verdict checkpoint.Found) {
		for _, f := range judge(root) {
			if f.Path == newest.Path {
				verdict = f
			}
		}
		if verdict.Verdict != complete {
			return verdict
		}
		restored, err := w.call(t, s.name, "resume", filepath.Join(root, newest.Path))
		if err != nil {
			t.Errorf("%s: complete, but the framework fails:\n%v", condition, err)
		} else if restored != saved {
			t.Errorf("%s: complete, but the framework resumes with another state than it saved", condition)
		}
		return verdict
	}
	if f := check(root, "undamaged"); f.Verdict != complete {
		t.Fatalf("undamaged %s is %v: %s", newest.Path, f.Verdict, f.Reason)
	}

	tried, harmless := 0, 0
	for _, name := range listFiles(t, root, newest.Path) {
		for _, d := range damages {
			damaged := copyTree(t, root)
			must(t, d.apply(filepath.Join(damaged, name)))
			tried++
			if check(damaged, name+" "+d.name).Verdict == complete {
				harmless++
			}
		}
	}
	if tried == harmless {
		t.Error("no damage changed the verdict")
	}
	t.Logf("%d damaged copies, %d of them complete", tried, harmless)
}

// judge returns the verdicts on a job's declared directory after the job has ended, by step.
func judge(root string) []checkpoint.Found {
	found := layout.Judge(os.DirFS(root), layout.Options{Root: root, Declared: []string{root}, Now: time.Now()})
	slices.SortFunc(found, func(a, b checkpoint.Found) int { return int(a.Step) - int(b.Step) })
	return found
}

var damages = []struct {
	name  string
	apply func(path string) error
}{
	{"removed", os.Remove},
	{"emptied", truncateTo(func(int64) int64 { return 0 })},
	{"cut in half", truncateTo(func(size int64) int64 { return size / 2 })},
	{"cut by three bytes", truncateTo(func(size int64) int64 { return max(0, size-3) })},
}

// truncateTo keeps the file's modification time, so that the verdict has to come from the contents.
func truncateTo(length func(size int64) int64) func(string) error {
	return func(path string) error {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		if err := os.Truncate(path, length(info.Size())); err != nil {
			return err
		}
		return os.Chtimes(path, time.Time{}, info.ModTime())
	}
}

// listFiles returns the files of a checkpoint, relative to root.
func listFiles(t *testing.T, root, checkpoint string) (names []string) {
	t.Helper()
	must(t, fs.WalkDir(os.DirFS(root), checkpoint, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			names = append(names, name)
		}
		return err
	}))
	return names
}

// copyTree copies a directory as if it had been written an hour earlier.
func copyTree(t *testing.T, root string) string {
	t.Helper()
	copied := t.TempDir()
	must(t, os.CopyFS(copied, os.DirFS(root)))
	must(t, fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		return os.Chtimes(filepath.Join(copied, name), time.Time{}, info.ModTime().Add(-time.Hour))
	}))
	return copied
}
