package environment

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestOnlyThoseWhoMayWriteTheEnvironmentDirectoryMayWriteAStore(t *testing.T) {
	for parent, want := range map[fs.FileMode]map[string]fs.FileMode{
		0o755:                 {"gpu": 0o755, "gpu/lock": 0o600},
		0o775:                 {"gpu": 0o775, "gpu/lock": 0o660},
		0o777:                 {"gpu": 0o777, "gpu/lock": 0o666},
		0o777 | fs.ModeSticky: {"gpu": 0o755, "gpu/lock": 0o600},
	} {
		s := store{&apiv1.Partition{Name: "gpu", EnvironmentDir: t.TempDir()}}
		if err := os.Chmod(s.EnvironmentDir, parent); err != nil {
			t.Fatal(err)
		}
		unlock, err := s.lock()
		if err != nil {
			t.Fatal(err)
		}
		defer unlock()
		for name, mode := range want {
			info, err := os.Stat(filepath.Join(s.EnvironmentDir, name))
			if err != nil {
				t.Fatal(err)
			}
			if got := info.Mode().Perm(); got != mode {
				t.Errorf("below %v, %s has %v, not %v", parent, name, got, mode)
			}
		}
	}
}
