package savesearch

import (
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
)

// ListVacant returns a placeholder for each empty directory that has the name of the job's run, and lies beside one with saves. A
// program that uploads and removes its saves leaves such a directory, and Attest must know that it saves there. The call may block
// while a file system does not answer.
func (w *Watch) ListVacant(scan []checkpoint.Found, declared []string) (placeholders []checkpoint.Found) {
	var parents []string
	for _, f := range scan {
		dir := filepath.Dir(f.Path)
		if parent := filepath.Dir(dir); !checkpoint.Holds(dir, declared) && !slices.Contains(parents, parent) {
			parents = append(parents, parent)
		}
	}
	// Saves that each have a directory of their own have as many parents.
	const maxParents = 4
	for _, name := range w.listLabels() {
		for _, parent := range parents[:min(len(parents), maxParents)] {
			if dir := filepath.Join(parent, name); isEmptyDirectory(dir) {
				placeholders = append(placeholders, checkpoint.Found{Path: filepath.Join(dir, "save")})
			}
		}
	}
	return placeholders
}

func (w *Watch) listLabels() (labels []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, r := range w.names {
		if r == label {
			labels = append(labels, filepath.Base(name))
		}
	}
	return labels
}

func isEmptyDirectory(path string) bool {
	dir, err := os.Open(path + "/") // The slash refuses a pipe, which would block.
	if err != nil {
		return false
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err == io.EOF
}
