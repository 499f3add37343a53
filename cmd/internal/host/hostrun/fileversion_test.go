package hostrun

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestAVersionOfTheFileIsDatedOnceAndAfterTheOneBefore(t *testing.T) {
	dir := t.TempDir()
	path, notePath := filepath.Join(dir, "cluster.yaml"), filepath.Join(dir, "note")
	deliver := func(text string) time.Time {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		version, err := readFileVersion(path, notePath)
		if err != nil || version.text != text {
			t.Fatalf("read %+v, %v; want %q", version, err, text)
		}
		return version.ArrivalTime
	}
	if found := deliver("first"); !found.IsZero() {
		t.Errorf("the file that a new volume finds is dated %v", found)
	}
	second := deliver("second")
	if again := deliver("second"); second.IsZero() || !again.Equal(second) {
		t.Errorf("the same text is dated %v and %v", second, again)
	}

	beforeClockWasSetBack := time.Now().Add(time.Hour)
	note, _ := json.Marshal(fileVersion{Digest: "second", ArrivalTime: beforeClockWasSetBack})
	if err := os.WriteFile(notePath, note, 0o600); err != nil {
		t.Fatal(err)
	}
	if third := deliver("third"); !third.After(beforeClockWasSetBack) {
		t.Errorf("a version is dated %v, before the one that it follows", third)
	}
}
