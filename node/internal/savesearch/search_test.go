package savesearch

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint/store"
)

func TestMain(m *testing.M) {
	store.Main()
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// save writes a file that PyTorch has saved: weights alone if the name ends in .pth, and otherwise a full state.
func save(t *testing.T, path string, at time.Time) {
	saved, err := zip.OpenReader("../../../checkpoint/internal/tensors/testdata/torch.zip")
	must(t, err)
	defer saved.Close()
	name := "finite/state.pt"
	if filepath.Ext(path) == ".pth" {
		name = "finite/float16.pt"
	}
	data, err := fs.ReadFile(saved, name)
	must(t, err)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, data, 0o644))
	must(t, os.Chtimes(path, at, at))
}

func choose(t *testing.T, w *Watch, since time.Time) string {
	request := store.Request{UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Since: since}
	found, err := store.Search(t.Context(), request, w.Places("/"))
	must(t, err)
	return strings.Join(w.Choose(found), " ")
}

func TestOnlyTheJobsOwnSavesAreChosen(t *testing.T) {
	for name, c := range map[string]struct {
		// The job works in w, and writes the files own. Another writes before while the job does not, and along while it does.
		args, variable, own, before, along, want string
		isTool                                   bool
	}{
		"unnamed":              {own: "out/ckpt.pt", want: "w/out"},
		"in the directory":     {own: "ckpt.pt", want: "w"},
		"deep":                 {own: "outputs/a/b/logs/c/checkpoints/last.ckpt", want: "w/outputs/a/b/logs/c/checkpoints"},
		"by an argument":       {args: "--save ../x", own: "../x/ckpt.pt", want: "x"},
		"by a variable":        {variable: "OUTPUT_DIR=../x", own: "../x/ckpt.pt", want: "x"},
		"beside another job":   {own: "a/ckpt.pt", before: "b/ckpt.pt", want: "w/a"},
		"in step with another": {args: "--output_dir=a", own: "a/ckpt.pt", along: "b/ckpt.pt", want: "w/a"},
		"named after its run":  {args: "t.py a", own: "runs/a/ckpt.pt", along: "runs/b/ckpt.pt", want: "w/runs/a"},
		"an evaluation":        {args: "--checkpoint-dir b", before: "b/ckpt.pt"},
		"a named model":        {args: "--model_name_or_path base", own: "base/ckpt.pt"},
		"data and caches":      {own: "data/state_1.pt .cache/ckpt.pt hf_cache/ckpt.pt pretrained/last.ckpt"},
		"fetched weights":      {own: "model/step_9000.pth"},
		"a series of weights":  {own: "out/step_1.pth out/step_2.pth", want: "w/out"},
		"a copied state":       {own: "start/ckpt.pt", isTool: true},
	} {
		root, w, began := t.TempDir(), NewWatch(1), time.Now().Add(-time.Hour)
		cwd, now := filepath.Join(root, "w"), began
		w.began, w.spans[0] = now, span{from: now, to: now}
		p := process{isTool: c.isTool, names: findNames(cwd, strings.Fields(c.args), []string{c.variable})}
		pass := func(written uint64, files string) {
			for _, file := range strings.Fields(files) {
				save(t, filepath.Join(cwd, file), now.Add(30*time.Second))
			}
			now, p.written = now.Add(time.Minute), p.written+written
			w.record(now, map[int]process{1: p}, false)
		}
		pass(100, c.before)
		for _, file := range strings.Fields(c.own) {
			pass(8000, file+" "+c.along)
		}
		if got := strings.ReplaceAll(choose(t, w, began), root+"/", ""); got != c.want {
			t.Errorf("%s: chose %q instead of %q", name, got, c.want)
		}
	}
}

func TestWhatAProgramWritesBeforeItsExitCounts(t *testing.T) {
	const earlier, size = 1 << 20, 8000
	for name, c := range map[string]struct {
		// The program has written earlier bytes long ago, and last bytes since its last sample.
		last                           uint64
		isTool, hasParent, isSaveOlder bool
		want                           string
	}{
		"at the step's end":                 {last: size, want: "/out"},
		"in the middle of a script":         {last: size, hasParent: true, want: "/out"},
		"another's save at the step's end":  {last: 100},
		"another's save in the middle":      {last: 100, hasParent: true},
		"another's save before the samples": {last: size, isSaveOlder: true},
		"a copy at the step's end":          {last: size, isTool: true},
		"a copy in the middle":              {last: size, isTool: true, hasParent: true},
	} {
		root, w, began := t.TempDir(), NewWatch(1), time.Now().Add(-time.Hour)
		at := func(seconds time.Duration) time.Time { return began.Add(seconds * time.Second) }
		w.began, w.spans[0] = began, span{from: began, to: began}
		program := process{isTool: c.isTool, written: earlier, names: findNames(root, nil, nil)}
		for _, now := range []time.Time{at(1), at(60)} {
			w.record(now, map[int]process{1: {isTool: true}, 2: program}, false)
		}
		saved := at(61)
		if c.isSaveOlder {
			saved = at(30)
		}
		save(t, root+"/out/ckpt.pt", saved)
		if c.hasParent {
			w.record(at(62), map[int]process{1: {isTool: true, written: earlier + c.last}}, false)
		}
		w.EndStep(at(63), 0, earlier+c.last)
		if got := strings.TrimPrefix(choose(t, w, began), root); got != c.want {
			t.Errorf("%s: chose %q instead of %q", name, got, c.want)
		}
	}
}

func TestAProgramThatNoSampleHasShownIsFoundByItsBytes(t *testing.T) {
	for name, c := range map[string]struct {
		ran     time.Duration
		written uint64
		want    int
	}{
		"a short training": {time.Second, 8000, 1},
		"another's save":   {time.Second, 100, 0},
		"a quick copy":     {50 * time.Millisecond, 8000, 0},
	} {
		root, w := t.TempDir(), NewWatch(1)
		save(t, root+"/out/ckpt.pt", w.began.Add(c.ran))
		w.EndStep(w.began.Add(c.ran), 0, c.written)
		found, err := store.Search(t.Context(), store.Request{UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}, w.Places(root))
		must(t, err)
		if got := w.Choose(found); len(got) != c.want {
			t.Errorf("%s: chose %q", name, got)
		}
	}
}

func TestOnlyThePathsThatAJobSetsAreHints(t *testing.T) {
	inherited := []string{"ARCHIVE=/tape/ann", "WHERE=/old"}
	variables := strings.Fields("ARCHIVE=/tape/ann WHERE=../x PATH=/a:/b URL=s3://b/k LR=0.1 OLDPWD=/y SLURM_SUBMIT_DIR=/z")
	if got := strings.Join(findHints("/home/w", variables, inherited), " "); got != "/home/x" {
		t.Errorf("the hints are %q", got)
	}
}

func TestAFileThatIsOpenForWritingIsFoundAnywhere(t *testing.T) {
	root, w, began := t.TempDir(), NewWatch(1), time.Now()
	for dir, mode := range map[string]int{"written": os.O_WRONLY, "read": os.O_RDONLY} {
		path := filepath.Join(root, dir, "ckpt.pt")
		save(t, path, time.Now())
		file, err := os.OpenFile(path, mode, 0)
		must(t, err)
		defer file.Close()
	}
	w.Sample(uint32(os.Getuid()), map[uint32][]int{0: {os.Getpid()}})
	if got := choose(t, w, began); got != root+"/written" || w.spans[1].byPrograms == 0 {
		t.Errorf("chose %q after %+v", got, w.spans)
	}
}

func TestOldRunsDoNotUseUpTheSearch(t *testing.T) {
	root, w, began := t.TempDir(), NewWatch(1), time.Now()
	for i := range 1200 {
		old := fmt.Sprint(root, "/old-", i, "x")
		must(t, os.Mkdir(old, 0o755))
		must(t, os.Chtimes(old, began, began.Add(-time.Hour)))
	}
	save(t, root+"/new/out/ckpt.pt", time.Now())
	w.record(time.Now(), map[int]process{1: {written: 8000, names: findNames(root, nil, nil)}}, false)
	if got := choose(t, w, began); got != root+"/new/out" {
		t.Errorf("chose %q", got)
	}
}

func TestAContainersPathsAreTranslated(t *testing.T) {
	host := parseMounts("1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 0:50 /export /data rw - nfs fs:/ rw")
	inside := parseMounts(`3 0 0:99 / / rw - overlay overlay rw
4 3 0:50 /export/my\040run /workspace rw - nfs fs:/ rw
5 3 8:1 /var/muster/tmp/7 /tmp rw - ext4 /dev/sda1 rw
6 3 8:1 /home/a /home/a rw - ext4 /dev/sda1 rw`)
	for path, want := range map[string]string{
		"/workspace/out": "/data/my run/out", "/home/a/out": "/home/a/out", "/tmp/out": "", "/data/out": "", "/workspaces": "",
	} {
		if got := toHost(path, inside, host); got != want {
			t.Errorf("%s is %q instead of %q", path, got, want)
		}
	}
}

func TestTheAgentsOwnFilesAreNotSearched(t *testing.T) {
	variables := []string{"MUSTER_SAVE_INTERVAL_FILE=/agent/notices/1.1.json.interval", "MUSTER_OUTPUTS=/agent/steps/outputs", "SAVE_DIR=/saves"}
	if names := findNames("/work", nil, variables); len(names) != 2 || names["/saves"] != output {
		t.Errorf("the process names %v", names)
	}
}
