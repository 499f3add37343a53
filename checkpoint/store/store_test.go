package store

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestMain(m *testing.M) {
	Main()
	os.Exit(m.Run())
}

const complete = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE

// me is a request as the user of the test.
func me(dirs ...string) Request {
	return Request{Directories: dirs, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}
}

// shared is a directory that every user may read.
func shared(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "checkpoints")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

func write(t *testing.T, path, data string, age time.Duration) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(data), 0o644); err != nil {
		t.Fatal(err)
	}
	if at := time.Now().Add(-age); os.Chtimes(path, at, at) != nil {
		t.Fatal(path)
	}
}

// save writes a checkpoint of Orbax, the shortest layout there is.
func save(t *testing.T, dir string, step int) string {
	t.Helper()
	path := filepath.Join(dir, fmt.Sprint(step))
	write(t, path+"/_CHECKPOINT_METADATA", "{}", time.Hour)
	write(t, path+"/default/d/0", "tensors", time.Hour)
	at := time.Now().Add(-time.Hour)
	for _, d := range []string{path + "/default/d", path + "/default", path} {
		if err := os.Chtimes(d, at, at); err != nil {
			t.Fatal(err)
		}
	}
	return path
}

func scan(t *testing.T, r Request) []checkpoint.Found {
	t.Helper()
	found, err := Scan(context.Background(), r)
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func TestScanFindsCheckpointsInAllDirectories(t *testing.T) {
	a, b := shared(t), shared(t)
	want := []string{save(t, a, 100), save(t, a, 200), save(t, b, 7)}
	found := scan(t, me(a, b, "/no/such/directory"))
	if len(found) != 3 {
		t.Fatalf("%v", found)
	}
	for i, f := range found {
		if f.Path != want[i] || f.Verdict != complete || f.Bytes == 0 || f.Manifest == "" {
			t.Errorf("%+v, want %s", f, want[i])
		}
	}
}

func TestAnotherUsersFilesAreSeenAsThatUserSeesThem(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can look as somebody else")
	}
	const nobody = 65534
	open, closed := shared(t), shared(t)
	save(t, open, 100)
	save(t, closed, 100)
	if err := os.Chmod(closed, 0o700); err != nil {
		t.Fatal(err)
	}
	found := scan(t, Request{Directories: []string{open, closed}, UID: nobody, GID: nobody})
	if len(found) != 2 || found[0].Verdict != complete || !found[1].Unread || !strings.Contains(found[1].Reason, closed+": it can't be read: permission denied") {
		t.Errorf("%+v", found)
	}
	if err := Remove(t.Context(), Request{Directories: []string{open}, UID: nobody, GID: nobody}, entries(found[:1])); err == nil {
		t.Error("nobody removed root's files")
	}
}

func entries(found []checkpoint.Found) (ledger []*apiv1.Checkpoint) {
	for _, f := range found {
		ledger = append(ledger, f.Entry())
	}
	return checkpoint.Candidates(ledger, nil)
}

func TestVerifyReturnsTheNewestThatIsAsItWasEntered(t *testing.T) {
	dir := shared(t)
	for _, step := range []int{100, 200, 300, 400} {
		save(t, dir, step)
	}
	r := me(dir)
	ledger := entries(scan(t, r))
	write(t, dir+"/400/default/d/0", "other tensors", time.Minute)
	if err := os.RemoveAll(dir + "/300"); err != nil {
		t.Fatal(err)
	}
	r.Since = time.Now() // that they are older than this attempt does not matter
	check, err := Verify(t.Context(), r, ledger)
	if err != nil {
		t.Fatal(err)
	}
	if check.Path != dir+"/200" || check.Manifest != ledger[2].ManifestHash || len(check.Torn) != 2 || check.Torn[1].Reason != "it no longer exists" {
		t.Errorf("%+v", check)
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if check, err = Verify(t.Context(), r, ledger); err != nil || check.Path != "" || len(check.Torn) != 4 {
		t.Errorf("everything is gone: %+v, %v", check, err)
	}
}

func TestWhatCantBeReadIsNotTorn(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("root makes the directory that another user can't read")
	}
	dir := shared(t)
	save(t, dir, 100)
	ledger := entries(scan(t, me(dir)))
	if err := os.Chmod(dir+"/100", 0o700); err != nil {
		t.Fatal(err)
	}
	if check, err := Verify(t.Context(), Request{UID: 65534, GID: 65534}, ledger); err == nil {
		t.Errorf("%+v, want an error: nothing is known", check)
	}
}

func TestADeclaredCheckpointIsComparedByItsFiles(t *testing.T) {
	dir := shared(t)
	write(t, dir+"/mine/weights", "1", time.Hour)
	r := me()
	r.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
	found, err := Inspect(t.Context(), r, dir+"/mine")
	if err != nil || len(found) != 1 || found[0].Path != dir+"/mine" {
		t.Fatalf("%+v, %v", found, err)
	}
	if check, err := Verify(t.Context(), me(), entries(found)); err != nil || check.Path != dir+"/mine" {
		t.Errorf("unchanged: %+v, %v", check, err)
	}
	write(t, dir+"/mine/weights", "12", time.Hour)
	if check, err := Verify(t.Context(), me(), entries(found)); err != nil || len(check.Torn) != 1 {
		t.Errorf("changed: %+v, %v", check, err)
	}
}

func TestInspectSaysWhatIsAtAPath(t *testing.T) {
	dir := shared(t)
	save(t, dir, 100)
	save(t, dir, 200)
	if found, err := Inspect(t.Context(), me(), dir+"/200/"); err != nil || len(found) != 1 || found[0].Step != 200 {
		t.Errorf("a checkpoint: %+v, %v", found, err)
	}
	if found, err := Inspect(t.Context(), me(), dir); err != nil || len(found) != 2 {
		t.Errorf("a directory with two: %+v, %v", found, err)
	}
	for _, path := range []string{dir + "/300", "/dev/null"} {
		if found, err := Inspect(t.Context(), me(), path); err == nil {
			t.Errorf("%s: %+v", path, found)
		}
	}
}

func TestRemoveTakesOnlyWhatLiesBelow(t *testing.T) {
	dir, other := shared(t), shared(t)
	for _, step := range []int{100, 200, 300} {
		save(t, dir, step)
	}
	precious := save(t, other, 1)
	if err := os.Symlink(other, dir+"/link"); err != nil {
		t.Fatal(err)
	}
	write(t, dir+"/.muster-removing-50-1/rest", "left by an interrupted call", 0)
	manifest := scan(t, me(other))[0].Manifest
	for _, path := range []string{dir, dir + "/", dir + "/../" + filepath.Base(other) + "/1", precious, "/", dir + "/link/1"} {
		if err := Remove(t.Context(), me(dir), []*apiv1.Checkpoint{{Path: path, ManifestHash: manifest}}); err == nil {
			t.Errorf("%s was removed", path)
		}
	}
	old := append(entries(scan(t, me(dir)))[1:], &apiv1.Checkpoint{Path: dir + "/900"}, &apiv1.Checkpoint{Path: dir + "/no/such"})
	if err := Remove(t.Context(), me(dir), old); err != nil {
		t.Error(err)
	}
	left, _ := os.ReadDir(dir)
	if len(left) != 2 || left[0].Name() != "300" || left[1].Name() != "link" {
		t.Errorf("%v are left", left)
	}
	if _, err := os.Stat(precious); err != nil {
		t.Errorf("what a link led to: %v", err)
	}
}

func TestRemoveLeavesWhatIsNotWhatWasEntered(t *testing.T) {
	dir := shared(t)
	for _, step := range []int{100, 200, 300} {
		save(t, dir, step)
	}
	old := entries(scan(t, me(dir)))[1:]
	write(t, dir+"/100/default/d/0", "saved again after a return to step 50", time.Minute)
	if err := Remove(t.Context(), me(dir), old); err == nil || !strings.Contains(err.Error(), dir+"/100: its files changed after it was recorded") {
		t.Errorf("%v", err)
	}
	if left := scan(t, me(dir)); len(left) != 2 || left[0].Step != 100 || left[1].Step != 300 {
		t.Errorf("%+v are left", left)
	}
}

// TestADeclaredDirectoryIsNeverACheckpoint: it is neither found, nor resumed from, nor removed, also if it lies in another one.
func TestADeclaredDirectoryIsNeverACheckpoint(t *testing.T) {
	above := shared(t)
	dir := above + "/ckpt-1"
	at := []string{save(t, dir, 100), save(t, dir, 200)}
	write(t, dir+"/model.safetensors", "weights", time.Hour) // by which it looks like a checkpoint itself
	for _, dirs := range [][]string{{dir}, {above, dir}, {dir + "/", above + "/"}} {
		r := me(dirs...)
		if found := scan(t, r); len(found) != 2 || found[0].Path != at[0] || found[1].Path != at[1] {
			t.Errorf("%v: %+v, want %v", dirs, found, at)
		}
		wrong, err := Inspect(t.Context(), Request{UID: r.UID, GID: r.GID, Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED}, dir)
		if err != nil {
			t.Fatal(err)
		}
		ledger := append(entries(wrong), entries(scan(t, r))...) // as an earlier version entered it
		if check, err := Verify(t.Context(), r, ledger); err != nil || check.Path != at[0] && check.Path != at[1] || len(check.Torn) != 1 || check.Torn[0].Path != dir {
			t.Errorf("%v: %+v, %v", dirs, check, err)
		}
		for _, path := range []string{dir, above} {
			if err := Remove(t.Context(), r, []*apiv1.Checkpoint{{Path: path, ManifestHash: ledger[0].ManifestHash}}); err == nil || !strings.Contains(err.Error(), "--checkpoint-dir") {
				t.Errorf("%v: remove %s: %v", dirs, path, err)
			}
		}
		if err := os.Symlink(dir, above+"/now"); err != nil {
			t.Fatal(err)
		}
		if err := Remove(t.Context(), me(above, above+"/now"), entries(wrong)); err == nil || !strings.Contains(err.Error(), "it contains "+above+"/now") {
			t.Errorf("remove what a declared link leads to: %v", err)
		}
		if err := os.Remove(above + "/now"); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range at {
		if _, err := os.Stat(path); err != nil {
			t.Error(err)
		}
	}
}

func TestNoLinkLeadsOutOfADirectory(t *testing.T) {
	dir, other := shared(t), shared(t)
	save(t, dir, 100)
	save(t, dir, 200)
	save(t, other, 300)
	for name, target := range map[string]string{dir + "/400": other + "/300", dir + "/sub": "../" + filepath.Base(other), dir + "/latest": "200"} {
		if err := os.Symlink(target, name); err != nil {
			t.Fatal(err)
		}
	}
	if found := scan(t, me(dir)); len(found) != 2 || found[1].Step != 200 {
		t.Errorf("%+v, want those of steps 100 and 200", found)
	}
	if os.Remove(dir+"/200/default/d/0") != nil || os.Symlink(other+"/300/default/d/0", dir+"/200/default/d/0") != nil {
		t.Fatal("a link in a checkpoint")
	}
	if found := scan(t, me(dir)); len(found) != 2 || found[1].Verdict == complete || !strings.Contains(found[1].Reason, "default/d/0 is a link that leads out") {
		t.Errorf("a file of it is elsewhere: %+v", found)
	}
	found, err := Inspect(t.Context(), me(), dir+"/400") // a person named the link
	if err != nil || len(found) != 1 || found[0].Path != other+"/300" {
		t.Errorf("%+v, %v", found, err)
	}
}

func TestAScanAndAnInspectionAgreeOnLinksInACheckpoint(t *testing.T) {
	for _, c := range []struct {
		name, moveTo, target string
		isFollowed           bool
	}{
		{"beside the checkpoint", "run/data", "../../../data", true},
		{"above its parent", "data", "../../../../data", false},
		{"absolute", "run/100/data", "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := shared(t)
			save(t, dir+"/run", 100)
			link, moved := dir+"/run/100/default/d/0", filepath.Join(dir, c.moveTo)
			if err := errors.Join(os.Rename(link, moved), os.Symlink(cmp.Or(c.target, moved), link)); err != nil {
				t.Fatal(err)
			}
			scanned := scan(t, me(dir))
			inspected, err := Inspect(t.Context(), me(), dir+"/run/100")
			if err != nil || len(scanned) != 1 || len(inspected) != 1 {
				t.Fatalf("scanned %+v, inspected %+v: %v", scanned, inspected, err)
			}
			if scanned[0].Manifest != inspected[0].Manifest {
				t.Errorf("the manifests differ: scanned %+v, inspected %+v", scanned[0], inspected[0])
			}
			for _, found := range append(scanned, inspected...) {
				if (found.Verdict == complete) != c.isFollowed || strings.Contains(found.Reason, "use a hard link") == c.isFollowed {
					t.Errorf("%+v; want the link followed: %v", found, c.isFollowed)
				}
			}
		})
	}
}

func TestAScanRemembersWhatItSaw(t *testing.T) {
	dir := shared(t)
	save(t, dir, 100)
	r := me(dir)
	r.Memory = &Memory{}
	first := scan(t, r)
	if !strings.Contains(string(r.Memory.looks[dir]), `"100":`) {
		t.Fatalf("nothing is remembered: %s", r.Memory.looks[dir])
	}
	second := scan(t, r)
	first[0].IsRemembered = true
	if a, b := fmt.Sprint(first), fmt.Sprint(second); a != b {
		t.Errorf("%s\nthen %s", a, b)
	}
	r.Memory.looks[dir] = json.RawMessage(`{"checkpoints": 7}`) // of another version
	if third := scan(t, r); len(third) != 1 || third[0].Verdict != complete {
		t.Errorf("%+v", third)
	}
}

func TestACallerThatGivesUpIsAnsweredAtOnce(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	why := errors.New("the agent leaves")
	cancel(why)
	if _, err := Scan(ctx, me(shared(t))); !errors.Is(err, why) {
		t.Errorf("%v", err)
	}
}

// BenchmarkIdleScan is what a job costs that saves nothing new: 20 checkpoints of 256 shards.
func BenchmarkIdleScan(b *testing.B) {
	dir := b.TempDir()
	for step := range 20 {
		path := fmt.Sprintf("%s/%d", dir, 100+step)
		if err := os.MkdirAll(path+"/default/d", 0o755); err != nil {
			b.Fatal(err)
		}
		old := time.Now().Add(-time.Hour)
		for i := range 256 {
			name := fmt.Sprintf("%s/default/d/%d", path, i)
			if os.WriteFile(name, []byte("x"), 0o644) != nil || os.Chtimes(name, old, old) != nil {
				b.Fatal(name)
			}
		}
		if os.WriteFile(path+"/_CHECKPOINT_METADATA", []byte("{}"), 0o644) != nil || os.Chtimes(path+"/_CHECKPOINT_METADATA", old, old) != nil {
			b.Fatal(path)
		}
	}
	for _, remembers := range []bool{true, false} {
		b.Run(fmt.Sprintf("remembers=%v", remembers), func(b *testing.B) {
			r := me(dir)
			if remembers {
				r.Memory = &Memory{}
			}
			for b.Loop() {
				if found, err := Scan(context.Background(), r); err != nil || len(found) != 20 {
					b.Fatal(len(found), err)
				}
			}
		})
	}
}

func TestSeveralFilesAreAskedForAtATime(t *testing.T) {
	var mu sync.Mutex
	seen := map[int]int{}
	together := make(chan struct{})
	several(100, func(i int) {
		mu.Lock()
		seen[i]++
		if len(seen) == atOnce {
			close(together)
		}
		mu.Unlock()
		<-together // nobody comes here if they are asked for one after another
	})
	if len(seen) != 100 || seen[0] != 1 || seen[99] != 1 {
		t.Errorf("%v", seen)
	}
}
