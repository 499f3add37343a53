package store

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// saveAt writes a complete checkpoint with a modification time.
func saveAt(t *testing.T, path string, modified time.Time) {
	t.Helper()
	contents := fmt.Sprintf("\x60\x00\x00\x00\x00\x00\x00\x00%-96s1234", `{"optimizer.step":{"dtype":"U8","shape":[4],"data_offsets":[0,4]}}`)
	if err := os.WriteFile(path, []byte(contents), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, modified, modified); err != nil {
		t.Fatal(err)
	}
}

func imitateNFS(t *testing.T, serverAhead time.Duration) {
	realIsNFS, realClock := isNFS, readServerClock
	t.Cleanup(func() { isNFS, readServerClock = realIsNFS, realClock })
	isNFS = func(string) bool { return true }
	readServerClock = func(dir string) (time.Time, bool) {
		now, ok := realClock(dir)
		return now.Add(serverAhead), ok
	}
}

// e2e/deployment/guests does the same with a real NFS server.
func TestCheckpointsAreDatedByTheClustersTime(t *testing.T) {
	for name, c := range map[string]struct {
		isNFS       bool
		filesAhead  time.Duration
		clockOffset time.Duration
	}{
		"a server that is right":  {isNFS: true},
		"a server that is behind": {isNFS: true, filesAhead: -time.Hour},
		"a server that is ahead":  {isNFS: true, filesAhead: time.Hour},
		"a node that is behind":   {clockOffset: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			if c.isNFS {
				imitateNFS(t, c.filesAhead)
			}
			dir, fileNow, clusterNow := t.TempDir(), time.Now().Add(c.filesAhead), time.Now().Add(c.clockOffset)
			saveAt(t, filepath.Join(dir, "step-1.safetensors"), fileNow.Add(-20*time.Minute))
			saveAt(t, filepath.Join(dir, "step-2.safetensors"), fileNow.Add(-5*time.Minute))
			scan := order{Verb: verbScan, Path: dir, ClockOffset: c.clockOffset, Known: known{Since: clusterNow.Add(-10 * time.Minute)}}
			found := scan.carryOut().Found
			if len(found) != 1 || found[0].Step != 2 {
				t.Fatalf("found %+v, want only the save after the submission", found)
			}
			if age := clusterNow.Sub(found[0].Last); (age - 5*time.Minute).Abs() > 30*time.Second {
				t.Errorf("it was saved %v ago, want 5m", age)
			}
		})
	}
}

func TestAStepOfTheServersClockNeitherHidesASaveNorPutsItInTheFuture(t *testing.T) {
	for _, step := range []time.Duration{time.Hour, -time.Hour} {
		t.Run(step.String(), func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "step-1.safetensors")
			saveAt(t, path, time.Now().Add(-time.Minute))
			imitateNFS(t, step)
			request := Request{Since: time.Now().Add(-10 * time.Minute), Settled: map[string]string{path: "hash"}}
			scan := order{Verb: verbScan, Path: filepath.Dir(path), Known: request.known()}
			if found := scan.carryOut().Found; len(found) != 1 || found[0].Last.After(time.Now()) {
				t.Errorf("found %+v", found)
			}
		})
	}
}

func TestReadingTheServersClockLeavesModificationTimesAlone(t *testing.T) {
	dir, modified := t.TempDir(), time.Unix(1e9, 0)
	saveAt(t, filepath.Join(dir, "step-1.safetensors"), modified)
	if err := os.Chtimes(dir, modified, modified); err != nil {
		t.Fatal(err)
	}
	if now, ok := readServerClock(dir); !ok || time.Since(now) > time.Minute {
		t.Errorf("read %v, %v", now, ok)
	}
	isModified := func(name string) bool {
		info, err := os.Stat(filepath.Join(dir, name))
		return err != nil || !info.ModTime().Equal(modified)
	}
	if slices.ContainsFunc([]string{".", "step-1.safetensors"}, isModified) {
		t.Error("a modification time changed")
	}
}
