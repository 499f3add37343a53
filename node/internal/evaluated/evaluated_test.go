package evaluated

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/rights"
)

func TestMain(m *testing.M) {
	store.Main()
	os.Exit(m.Run())
}

func TestOnlyAnotherSaveAtThePathCounts(t *testing.T) {
	user := rights.User{UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}
	for name, c := range map[string]struct {
		told             string
		written, removed []string
		isReplaced       bool
	}{
		"an unchanged file":          {told: "last.pt"},
		"a rewritten file":           {told: "last.pt", written: []string{"last.pt"}, isReplaced: true},
		"a deleted file":             {told: "last.pt", removed: []string{"last.pt"}},
		"a file beside it":           {told: "last.pt", written: []string{"best.pt"}},
		"a rewritten directory":      {told: "last", written: []string{"last/a", "last/b"}, isReplaced: true},
		"results in a directory":     {told: "last", written: []string{"last/scores.json"}},
		"a half-deleted directory":   {told: "last", removed: []string{"last/a"}},
		"a wholly deleted directory": {told: "last", removed: []string{"last"}},
	} {
		dir := t.TempDir()
		must := func(err error) {
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		write := func(age time.Duration, files ...string) {
			for _, file := range files {
				must(os.WriteFile(filepath.Join(dir, file), []byte("weights"), 0o600))
				must(os.Chtimes(filepath.Join(dir, file), time.Time{}, time.Now().Add(-age)))
			}
		}
		must(os.Mkdir(filepath.Join(dir, "last"), 0o700))
		write(time.Hour, "last.pt", "last/a", "last/b")
		found, err := store.Inspect(t.Context(), store.Request{UID: user.UID, GID: user.GID, Format: anyFiles}, filepath.Join(dir, c.told))
		must(err)
		write(0, c.written...)
		for _, file := range c.removed {
			must(os.RemoveAll(filepath.Join(dir, file)))
		}
		if isReplaced, err := inspect(t.Context(), user, found[0].Entry()); isReplaced != c.isReplaced {
			t.Errorf("%s: replaced is %t, %v", name, isReplaced, err)
		}
	}
}
