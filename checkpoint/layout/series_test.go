package layout

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/internal/tensors"
)

// asking counts the files that are opened or asked for by name.
type asking struct {
	fstest.MapFS
	questions *int
}

func (a asking) Open(name string) (fs.File, error) {
	*a.questions++
	return a.MapFS.Open(name)
}

func (a asking) Stat(name string) (fs.FileInfo, error) {
	*a.questions++
	return a.MapFS.Stat(name)
}

// saveWide writes a distributed checkpoint at once, and dates its directory too.
func (t *tree) saveWide(dir string, ranks int) {
	t.pause()
	var names []string
	for rank := range ranks {
		names = append(names, fmt.Sprintf("__%d_0.distcp", rank))
		t.MapFS[path.Join(dir, names[rank])] = &fstest.MapFile{Data: shard(), ModTime: t.clock}
	}
	t.MapFS[dir+"/.metadata"] = &fstest.MapFile{Data: append([]byte("\x8c\x09optimizer"), metadata(names...)...), ModTime: t.clock}
	t.MapFS[dir] = &fstest.MapFile{Mode: fs.ModeDir, ModTime: t.clock}
}

func listJudged(found []checkpoint.Found) string {
	var paths []string
	for _, f := range found {
		if !f.IsPostponed {
			paths = append(paths, f.Path)
		}
	}
	return strings.Join(paths, " ")
}

func TestAnUrgentLookStopsAtTheFirstSoundSaveOfEachTraining(t *testing.T) {
	const ranks = 600
	for name, c := range map[string]struct {
		saves []string
		// torn lacks a shard, and rejected is complete but of no use.
		torn, rejected string
		want           string
	}{
		"one training":     {saves: []string{"step_1", "step_2", "step_3"}, want: "step_3"},
		"a torn save":      {saves: []string{"step_1", "step_2", "step_3"}, torn: "step_3", want: "step_2 step_3"},
		"a rejected save":  {saves: []string{"step_1", "step_2", "step_3"}, rejected: "step_3", want: "step_2 step_3"},
		"after a rollback": {saves: []string{"step_1", "step_3", "step_2"}, want: "step_2 step_3"},
		"trials":           {saves: []string{"1/step_1", "1/step_2", "2/step_1", "2/step_2"}, want: "1/step_2 2/step_2"},
	} {
		tree, options := newTree(), Options{Root: "/r", Now: now, Depth: Urgent}
		for _, dir := range c.saves {
			tree.saveWide(dir, ranks)
		}
		delete(tree.MapFS, c.torn+"/__7_0.distcp")
		if c.rejected != "" {
			options.Rejected = []string{Judge(tree.MapFS, Options{Root: "/r", Now: now, Only: c.rejected})[0].Manifest}
		}
		found := Judge(tree.MapFS, options)
		isMissed := func(f checkpoint.Found) bool { return f.IsPostponed && !f.Unread }
		if got := listJudged(found); got != c.want || slices.ContainsFunc(found, isMissed) || len(found) == len(strings.Fields(c.want)) {
			t.Errorf("%s: judged %q, want %q:%s", name, got, c.want, describe(found))
		}
	}
}

func TestAnUrgentLookAmongHundredsFindsATrainingThatBeganAnew(t *testing.T) {
	tree, questions := newTree(), 0
	for step := range 400 {
		tree.saveWide(fmt.Sprint("step_", step+2), 1)
	}
	tree.saveWide("step_1", 1)
	options := Options{Root: "/r", Now: tree.clock.Add(time.Hour), Depth: Gradual, Memory: &Memory{}}
	Judge(tree.MapFS, options)
	options.Depth = Urgent
	found := Judge(asking{tree.MapFS, &questions}, options)
	if found[0].Verdict != complete || len(found) != 401 || len(options.Memory.Checkpoints) != 401 || questions > 250 {
		t.Errorf("%d questions, %d found, %d remembered; the newest is %+v", questions, len(found), len(options.Memory.Checkpoints), found[0])
	}
}

func TestALookWithoutNewsAsksTwiceForEachCheckpoint(t *testing.T) {
	const kept, ranks = 120, 20
	tree, questions := newTree(), 0
	for step := range kept {
		tree.saveWide(fmt.Sprint("step_", step+1), ranks)
	}
	options := Options{Root: "/r", Now: now.Add(time.Hour), Depth: Gradual, Memory: &Memory{}}
	first := Judge(tree.MapFS, options)
	if second := Judge(asking{tree.MapFS, &questions}, options); !same(first, second) || questions > 2*kept+100 {
		t.Errorf("%d questions for %d checkpoints", questions, len(second))
	}
	tree.pause()
	for _, name := range tree.within("step_1") {
		if shardFile.MatchString(path.Base(name)) || path.Base(name) == ".metadata" {
			tree.write(name, nil)
		}
	}
	if found := Judge(tree.MapFS, options); found[0].Verdict != partial {
		t.Errorf("a save over the oldest is not noticed: %+v", found[0])
	}
}

func TestLargeMetadataIsParsedOnlyUntilItIsRecorded(t *testing.T) {
	tree := newTree()
	tree.saveWide("step_1", 2)
	file := tree.MapFS["step_1/.metadata"]
	file.Data = append([]byte(strings.Repeat("N0", maxHashed)), file.Data...)
	first := tree.look(Options{})[0]
	file.Data[maxHashed+1] = 0xff // Only a parse can see it.
	for manifest, want := range map[string]bool{first.Manifest: true, "another": false} {
		found := Judge(tree.MapFS, Options{Root: "/r", Now: now, Recorded: map[string]Recorded{"/r/step_1": {Manifest: manifest}}})
		if isComplete := found[0].Verdict == complete; isComplete != want || first.Verdict != complete {
			t.Errorf("recorded as %s: %+v", manifest, found[0])
		}
	}
}

func TestLargeMetadataIsNotParsedBeforeItHasSettled(t *testing.T) {
	tree := newTree()
	tree.saveWide("step_1", 2)
	file := tree.MapFS["step_1/.metadata"]
	file.Data = append([]byte(strings.Repeat("N0", maxHashed)), file.Data...)
	for age, want := range map[time.Duration]bool{time.Second: false, settle: true} {
		l := &look{fsys: tree.MapFS, o: Options{Root: "/r", Now: tree.clock.Add(age), Writing: true}, listings: map[string][]fs.DirEntry{}}
		l.walk(&dir{look: l, path: "."}, 0)
		if isParsed := l.streamed.Load() > 0; isParsed != want || (l.found[0].Verdict == complete) != want {
			t.Errorf("at the age of %v, %d bytes were parsed: %+v", age, l.streamed.Load(), l.found[0])
		}
	}
}

// Without their names, the NaN in the masks of the finite save would leave it without a verdict.
func TestTheScanThatParsesLargeMetadataSamplesTheWeightsByName(t *testing.T) {
	saved, err := zip.OpenReader("../internal/tensors/testdata/torch.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer saved.Close()
	for dir, want := range map[string]tensors.Verdict{"finite/distributed/": tensors.Finite, "nan/distributed/": tensors.NaN} {
		shard, _ := fs.ReadFile(saved, dir+"__0_0.distcp")
		metadata, _ := fs.ReadFile(saved, dir+".metadata")
		tree := newTree()
		tree.write("step_1/__0_0.distcp", shard)
		tree.write("step_1/.metadata", append([]byte(strings.Repeat("N0", 2*maxHashed)), metadata...))
		if found := tree.look(Options{})[0]; found.Weights != weightsByVerdict[want] {
			t.Errorf("%s: %+v", dir, found)
		}
	}
}
