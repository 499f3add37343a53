package mounts

import (
	"os"
	"path/filepath"
	"testing"
)

func TestADirectoryThatNFSRemembersAsMissingIsFound(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "work")
	open := revalidate
	t.Cleanup(func() { revalidate = open })
	revalidate = func(path string) error {
		if path == filepath.Dir(dir) {
			return os.Mkdir(dir, 0o755)
		}
		return open(path)
	}
	if location, err := Locate(dir); err != nil || location.Err != nil {
		t.Errorf("Locate: %v, %v", err, location.Err)
	}
}
