package store

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/layout"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const verbSearch = "search"

// Bounds of one search, which may begin in a home directory with millions of files.
const (
	searchLimit       = 10 * time.Second
	searchDirectories = 1000
	searchEntries     = 2000 // of one directory; one with more holds data
)

var (
	// holdsNoSaves matches the names of directories with code, inputs or caches.
	holdsNoSaves = lazyregexp.New(`(?i)^(\..*|.*caches?_*|data(sets?)?|pretrained.*|downloads?|site-packages|venv)$`)
	saveSuffix   = lazyregexp.New(`\.(ckpt|pt|pth|tar|safetensors)$`)
)

// Place is a directory in which a search begins.
type Place struct {
	// Path is absolute, and need not exist.
	Path string
	// Depth is the number of levels below it that are searched too.
	Depth int
}

// Search returns the checkpoints in and below some places that are not older than r.Since, whoever has saved them.
// It goes level by level, and returns what it has when it reaches a bound. It changes no file.
func Search(ctx context.Context, r Request, places []Place) ([]checkpoint.Found, error) {
	if len(places) == 0 {
		return nil, nil
	}
	r.IsShallow, r.Depth = true, layout.Urgent
	a, err := r.run(ctx, order{Verb: verbSearch, Path: places[0].Path, Places: places, Known: r.known()}, searchLimit)
	return a.Found, err
}

func (o *order) search() (found []checkpoint.Found) {
	deadline := time.Now().Add(o.Limit / 2)
	isWhole := map[string]bool{} // The files inside these checkpoints are not checkpoints of their own.
	searched := map[string]Place{}
	for queue := o.Places; len(queue) > 0 && len(searched) < searchDirectories && time.Now().Before(deadline); {
		place := queue[0]
		queue = queue[1:]
		dir, err := filepath.EvalSymlinks(place.Path)
		before, isSearched := searched[dir]
		if err != nil || isWhole[dir] || isSearched && before.Depth >= place.Depth {
			continue
		}
		searched[dir] = place
		below, hasNews := o.survey(dir)
		if hasNews && !isSearched {
			options := o.options(dir)
			options.Declared = []string{dir}
			// The time is for names. Judging the newest save of one wide training can take longer than all of it.
			began := time.Now()
			judged := o.judge(dir, options)
			if len(judged) > 0 {
				deadline = deadline.Add(time.Since(began))
			}
			for _, f := range judged {
				isState := f.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !f.WeightsOnly
				isWhole[f.Path] = isState || f.Step > 0
				if !f.IsPostponed {
					found = append(found, f)
				}
			}
		}
		for _, info := range below {
			if place.Depth > 0 {
				queue = append(queue, Place{filepath.Join(dir, info.Name()), place.Depth - 1})
			}
		}
	}
	return slices.DeleteFunc(found, func(f checkpoint.Found) bool {
		for dir := filepath.Dir(f.Path); dir != "/"; dir = filepath.Dir(dir) {
			if isWhole[dir] {
				return true
			}
		}
		return false
	})
}

// survey returns the newest subdirectories of a directory, and whether it has an entry that may be a new checkpoint.
func (o *order) survey(dir string) (below []fs.FileInfo, hasNews bool) {
	const maxBelow = 32            // Thousands of old runs must not use up the search.
	const maxLag = 5 * time.Minute // of the file server's clock, which only judge reads
	opened, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, false
	}
	defer opened.Close()
	entries, _ := opened.ReadDir(searchEntries) // What cannot be read is not found.
	for _, e := range entries {
		if holdsNoSaves.MatchString(e.Name()) || e.Type().IsRegular() && !saveSuffix.MatchString(e.Name()) {
			continue
		}
		info, err := os.Stat(filepath.Join(dir, e.Name()))
		if err != nil {
			continue
		}
		hasNews = hasNews || info.ModTime().After(o.Known.Since.Add(-maxLag))
		if info.IsDir() {
			below = append(below, info)
		}
	}
	slices.SortFunc(below, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	return below[:min(len(below), maxBelow)], hasNews && len(entries) < searchEntries
}
