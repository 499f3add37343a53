package layout

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
)

// counting counts the files that are opened.
type counting struct {
	fstest.MapFS
	opened *int
}

func (c counting) Open(name string) (fs.File, error) {
	*c.opened++
	return c.MapFS.Open(name)
}

func same(a, b []checkpoint.Found) bool {
	return slices.EqualFunc(a, b, func(first, second checkpoint.Found) bool {
		second.IsRemembered = first.IsRemembered
		x, _ := json.Marshal(first)
		y, _ := json.Marshal(second)
		return string(x) == string(y)
	})
}

func TestASecondLookIsCheapAndSaysTheSame(t *testing.T) {
	for _, s := range shapes {
		tree, memory, opened := newTree(), &Memory{}, 0
		for step := 100; step < 600; step += 100 {
			s.save(tree, step)
			tree.pause()
		}
		look := func() []checkpoint.Found {
			opened = 0
			found := Judge(counting{tree.MapFS, &opened}, Options{Root: "/r", Now: now, Memory: memory})
			stored, err := json.Marshal(memory)
			if err != nil {
				t.Fatal(err)
			}
			memory = &Memory{}
			if err := json.Unmarshal(stored, memory); err != nil {
				t.Fatal(err)
			}
			return found
		}
		first, cost := look(), opened
		if second := look(); !same(first, second) || opened*2 > cost {
			t.Errorf("%s: first %d files opened, then %d:%s\nthen%s", s.name, cost, opened, describe(first), describe(second))
		}
		last := tree.within(first[len(first)-1].Path)
		for _, name := range last {
			tree.MapFS[name].ModTime = now.Add(-time.Minute)
			tree.MapFS[name].Data = nil
		}
		if third := look(); third[len(third)-1].Verdict != partial {
			t.Errorf("%s: a checkpoint was torn, and still:%s", s.name, describe(third))
		}
		for _, name := range last {
			delete(tree.MapFS, name)
		}
		if fourth := look(); len(fourth) != len(first)-1 || len(memory.Checkpoints) != len(fourth) {
			t.Errorf("%s: a checkpoint was removed, and still:%s", s.name, describe(fourth))
		}
	}
}

func TestAPartialCheckpointIsLookedAtAgainWhenItsPointerMoves(t *testing.T) {
	for _, name := range []string{"DeepSpeed", "Megatron-LM", "Megatron-Core"} {
		tree, memory, s := newTree(), &Memory{}, shapeOf(name)
		s.save(tree, 100)
		pointers := map[string][]byte{}
		for _, p := range []string{"latest", tracker} {
			if f := tree.MapFS[p]; f != nil {
				pointers[p] = f.Data
			}
		}
		dir := s.save(tree, 200)
		after := map[string][]byte{}
		for p, data := range pointers {
			after[p], tree.MapFS[p].Data = tree.MapFS[p].Data, data
		}
		if found := tree.look(Options{Memory: memory, Only: dir}); found[0].Verdict != partial {
			t.Fatalf("%s, before the pointer moved:%s", name, describe(found))
		}
		for p, data := range after {
			tree.MapFS[p].Data = data
		}
		if found := tree.look(Options{Memory: memory, Only: dir}); found[0].Verdict != complete {
			t.Errorf("%s, after it moved:%s", name, describe(found))
		}
	}
}

func TestASaveOverARememberedCheckpointIsNoticed(t *testing.T) {
	tree, memory := newTree(), &Memory{}
	dir := shapeOf("DCP").save(tree, 100)
	if found := tree.look(Options{Memory: memory}); found[0].Verdict != complete || len(memory.Checkpoints) != 1 {
		t.Fatalf("%s", describe(found))
	}
	tree.pause()
	for _, name := range tree.within(dir) { // as long as before
		if shardFile.MatchString(path.Base(name)) {
			tree.write(name, shard())
		}
	}
	if found := tree.look(Options{Memory: memory}); found[0].Verdict != partial {
		t.Errorf("%s", describe(found))
	}
}

func TestOfThousandsOfShardsSomeAreOpened(t *testing.T) {
	tree, opened := newTree(), 0
	var names []string
	for i := range 2000 {
		names = append(names, fmt.Sprintf("__%d_0.distcp", i))
		tree.write("step-100/"+names[i], shard())
	}
	tree.clock = tree.clock.Add(-time.Hour)
	for _, f := range tree.MapFS {
		f.ModTime = tree.clock
	}
	tree.write("step-100/.metadata", metadata(names...))
	look := func() checkpoint.Found {
		opened = 0
		return Judge(counting{tree.MapFS, &opened}, Options{Root: "/r", Now: now})[0]
	}
	if found := look(); found.Verdict != complete || opened > 2*reopened {
		t.Errorf("%d files were opened: %+v", opened, found)
	}
	tree.MapFS["step-100/__777_0.distcp"].Data = shard()[:len(shard())-1]
	if found := look(); found.Verdict != partial || !strings.Contains(found.Reason, "__777_0.distcp is torn") {
		t.Errorf("one is a byte short: %+v", found)
	}
}
