package trainers

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/node/internal/savesearch"
)

// This file tells apart processes that have saved at the same moments. Names are compared instead of whole paths, which differ in
// a container.

// maxPlaces bounds the names that are kept of a process.
const maxPlaces = 256

// readPlaces adds the names of the directories in which a process has files open for writing, and of those in its arguments.
func readPlaces(pid int, places []string) []string {
	paths := strings.FieldsFunc(procowner.ReadFile(pid, "cmdline"), func(r rune) bool { return r == 0 || r == '=' })
	procowner.Do(pid, func() { paths = append(savesearch.ListWrittenFiles(pid), paths...) })
	places = slices.Clip(places) // An earlier reading shares them.
	for _, path := range paths {
		for name := range strings.SplitSeq(path, "/") {
			if len(places) < maxPlaces && !slices.Contains(places, name) {
				places = append(places, name)
			}
		}
	}
	return places
}

// preferUsers returns the processes that have to do with the deepest part of a directory; all if none has with any.
func preferUsers(all []*process, directory string) []*process {
	prefer := func(isPreferred func(*process) bool) bool {
		preferred := keep(all, isPreferred)
		if len(preferred) > 0 {
			all = preferred
		}
		return len(preferred) > 0
	}
	for part := directory; len(all) > 1 && part != filepath.Dir(part); part = filepath.Dir(part) {
		// Of two that name it, one that has its own directory only reads this one.
		if prefer(func(p *process) bool { return slices.Contains(p.places, filepath.Base(part)) }) && part == directory {
			prefer(func(p *process) bool { return !p.hasSaved() || p.savesIn == directory })
		}
	}
	return all
}
