package fsm

import (
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm/level"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// recordedLog is a log together with what a release made of it.
type recordedLog struct {
	Name    string
	Entries []recordedEntry
}

type recordedEntry struct {
	Term uint64
	// Entry is an encoded logv1.Batch, and Results has an encoded logv1.Result for each of its commands.
	Entry   []byte
	Results [][]byte
	// Digest is that of the state after the entry.
	Digest uint64
}

// Each file holds logs of a release's own state machine tests, chosen to cover as many different outcomes as possible, as a
// zstd-compressed gob of []recordedLog. It is never written again.
func TestReleasedLevelsAnswerAsTheReleaseDid(t *testing.T) {
	files, err := filepath.Glob("testdata/answers-*.gob.zst")
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d recordings: %v", len(files), err)
	}
	textless, err := os.ReadFile("testdata/digests_without_text.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		for _, log := range readAnswers(t, name) {
			if err := replayRecorded(log, string(textless)); err != nil {
				t.Errorf("%s, log of %s: %v", name, log.Name, err)
			}
		}
	}
}

func readAnswers(t testing.TB, name string) []recordedLog {
	t.Helper()
	file, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	decompressed, err := zstd.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer decompressed.Close()
	var logs []recordedLog
	if err := gob.NewDecoder(decompressed).Decode(&logs); err != nil || len(logs) == 0 {
		t.Fatalf("%s: read %d logs: %v", name, len(logs), err)
	}
	return logs
}

// replayRecorded returns the first difference from the recording, message text aside. While the digest covers text, only the
// answers are compared; a log that ends so must then have its line in textless.
func replayRecorded(log recordedLog, textless string) error {
	m := New()
	for i, entry := range log.Entries {
		index := uint64(i) + 1
		results, err := m.Apply(index, entry.Term, entry.Entry)
		if err != nil {
			return err
		}
		for ordinal, got := range results {
			want := &logv1.Result{}
			if err := proto.Unmarshal(entry.Results[ordinal], want); err != nil {
				return err
			}
			if !proto.Equal(withoutText(got), withoutText(want)) {
				return fmt.Errorf("entry %d is answered {%v}; the release answered {%v}", index, got, want)
			}
		}
		if m.s.Level() >= level.DigestWithoutText && m.Digest() != entry.Digest {
			return fmt.Errorf("entry %d leaves another state than in the release; its last command is {%v}", index, m.store.Command)
		}
	}
	if m.s.Level() >= level.DigestWithoutText {
		return nil
	}
	recorded := log.Entries[len(log.Entries)-1].Digest
	if !strings.Contains(textless, fmt.Sprintf("%016x %016x\n", recorded, digestWithoutText(m))) {
		return errors.New("it ends in another state than in the release")
	}
	return nil
}

func withoutText(result *logv1.Result) *logv1.Result {
	result = proto.CloneOf(result)
	rewriteText(result.ProtoReflect(), func(protoreflect.FieldDescriptor, string) string { return "" })
	return result
}
