package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// This file has what the program does with its saves. Each removal is recorded before it happens, and each write afterwards.

const overwrittenName = "checkpoint.pt"

// ownDirectory is where this process saves.
var ownDirectory string

func makeDirectories() {
	ownDirectory = directoryOf(*name)
	if *isPerRun {
		earlier := newestFirst(filepath.Join(ownDirectory, "run-*"))
		ownDirectory = filepath.Join(ownDirectory, fmt.Sprint("run-", len(earlier)))
	}
	check(os.MkdirAll(ownDirectory, 0o755))
	if *averages {
		check(os.MkdirAll(directoryOf(*name+"-ema"), 0o755))
	}
}

func nameOfSave(number string) string {
	pattern := map[string]string{"trainer": "checkpoint-#", "numbered": "ckpt_step#.pt", "overwritten": overwrittenName}[*layout]
	return strings.Replace(pattern, "#", number, 1)
}

func pathOf(training, number string) string {
	return filepath.Join(directoryOf(training), nameOfSave(number))
}

func bestLink() string {
	return filepath.Join(directoryOf(*name), "current_best"+filepath.Ext(pathOf(*name, "")))
}

func pointerOf(training string) string {
	if *pointer == "text" {
		return filepath.Join(directoryOf(training), "last_checkpoint")
	}
	return filepath.Join(directoryOf(training), "latest"+filepath.Ext(pathOf(training, "")))
}

// newestFirst returns the paths that match a pattern, by falling numbers.
func newestFirst(pattern string) []string {
	paths, err := filepath.Glob(pattern)
	check(err)
	slices.SortFunc(paths, func(a, b string) int {
		nameA, nameB := filepath.Base(a), filepath.Base(b)
		return cmp.Or(len(nameB)-len(nameA), strings.Compare(nameB, nameA), strings.Compare(b, a))
	})
	return paths
}

// candidates returns the saves that the program would load, in its order of preference.
func candidates(training string) []string {
	switch {
	case *layout == "overwritten":
		paths := newestFirst(pathOf(training, "") + "*")
		slices.Sort(paths) // The backup comes second.
		return paths
	case *isPerRun:
		return newestFirst(filepath.Join(directoryOf(training), "run-*", nameOfSave("*")))
	case *pointer == "link":
		return newestFirst(pointerOf(training))
	case *pointer == "text":
		target, err := os.ReadFile(pointerOf(training))
		if err != nil {
			return nil
		}
		return []string{filepath.Join(directoryOf(training), strings.TrimSpace(string(target)))}
	}
	return slices.Concat(newestFirst(pathOf(training, "*")), newestFirst(filepath.Join("bucket", training, "*")))
}

func loadNewest(training string) (s state, isFound bool) {
	for _, path := range candidates(training) {
		if s, isWhole := load(path); isWhole {
			return s, true
		}
		if !*fallsBack {
			crash("RuntimeError: PytorchStreamReader failed reading zip archive: failed finding central directory")
		}
	}
	return state{}, false
}

func save(s state) {
	path := filepath.Join(ownDirectory, nameOfSave(fmt.Sprint(s.step**perStep)))
	if *layout == "overwritten" && !*ignores {
		keepBackup(path)
	}
	record("removed", s.step, path, "-")
	write(path, s, func() {
		if strikes("torn-save", s.step) {
			die()
		}
		if strikes("kill-in-save", s.step) {
			killSupervisor()
		}
		if s.step == lastStep {
			time.Sleep(*lingers)
		}
	})
	record("saved", s.step, path, s.weights)
	if *averages {
		averaged := filepath.Join(directoryOf(*name+"-ema"), filepath.Base(path))
		record("removed", s.step, averaged, "-")
		write(averaged, s, func() {})
		record("saved", s.step, averaged, s.weights)
	}
	if *ignores {
		record("has", findHighestStep(), "-", "-")
	}

	switch *pointer {
	case "link":
		link(pointerOf(*name), path, s)
	case "text":
		record("removed", s.step, pointerOf(*name), "-")
		check(os.WriteFile(pointerOf(*name), []byte(filepath.Base(path)), 0o644))
		if s.weights != nan {
			record("pointed", s.step, pointerOf(*name), filepath.Base(path))
		}
	}
	if *linksBest && s.step == saveInterval {
		link(bestLink(), path, s)
	}
	if *keep > 0 {
		prune()
	}
}

// findHighestStep looks at every file below the working directory, hidden ones too, for the best state that a person could recover.
func findHighestStep() (highest int) {
	check(filepath.WalkDir(".", func(path string, _ fs.DirEntry, _ error) error {
		if path == directoryOf("neighbour") {
			return fs.SkipDir
		}
		if s, isWhole := load(path); isWhole && s.weights != nan {
			highest = max(highest, s.step)
		}
		return nil
	}))
	return highest
}

func link(path, target string, s state) {
	record("removed", s.step, path, "-")
	check(os.RemoveAll(path))
	check(os.Symlink(filepath.Base(target), path))
	record("pointed", s.step, path, s.weights)
}

func keepBackup(path string) {
	if old, isWhole := load(path); isWhole {
		record("removed", old.step, path+".bak", "-")
		record("removed", old.step, path, "-")
		check(os.Rename(path, path+".bak"))
		record("saved", old.step, path+".bak", old.weights)
	}
}

// prune spares the best save.
func prune() {
	best, _ := os.Readlink(bestLink()) // There may be none.
	for i, path := range newestFirst(pathOf(*name, "*")) {
		if i >= *keep && filepath.Base(path) != best {
			remove(path)
		}
	}
}

func upload() {
	for _, path := range newestFirst(pathOf(*name, "*")) {
		if s, isWhole := load(path); isWhole {
			object := filepath.Join("bucket", *name, fmt.Sprint(s.step, ".object"))
			check(os.MkdirAll(filepath.Dir(object), 0o755))
			check(os.WriteFile(object, []byte(s.String()), 0o644))
			record("saved", s.step, object, s.weights)
			remove(path)
		}
	}
}

func remove(path string) {
	record("removed", 0, path, "-")
	check(os.RemoveAll(path))
}
