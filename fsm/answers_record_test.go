package fsm

import (
	"bytes"
	"cmp"
	"encoding/gob"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

var recordAnswers = flag.Bool("release", false, "record the answers to the logs of all tests, when the highest level is released")

// maxRecordedBytes leaves out the logs of tests of size limits, which would make up most of the file.
const maxRecordedBytes = 100_000

func TestMain(m *testing.M) {
	code := m.Run()
	if code == 0 && *recordAnswers {
		if err := testLogs.write(fmt.Sprintf("testdata/answers-level%d.gob.zst", MaxLevel)); err != nil {
			fmt.Fprintln(os.Stderr, "recording the answers:", err)
			code = 1
		}
	}
	os.Exit(code)
}

// testLogs has the logs of the tests that have ended, with -release.
var testLogs logCollection

type logCollection struct {
	mu   sync.Mutex
	logs []recordedLog
}

// add records a new machine's answers to the entries, if they reach the highest level. An entry that stops the machine ends the log.
func (c *logCollection) add(name string, entries [][]byte) {
	m, log, size := New(), recordedLog{Name: name}, 0
	for i, entry := range entries {
		size += len(entry)
		if size > maxRecordedBytes {
			break
		}
		results, err := m.Apply(uint64(i)+1, 1, entry)
		if err != nil {
			break
		}
		recorded := recordedEntry{Term: 1, Entry: entry, Digest: m.Digest()}
		for _, result := range results {
			encoded, err := proto.Marshal(result)
			if err != nil {
				panic(err)
			}
			recorded.Results = append(recorded.Results, encoded)
		}
		log.Entries = append(log.Entries, recorded)
	}
	if len(log.Entries) == 0 || m.s.Level() < MaxLevel {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.logs = append(c.logs, log)
}

// write keeps only a few long logs of each test, so that random walks do not fill the file. It refuses to replace a file.
func (c *logCollection) write(name string) error {
	const longLog, maxLongLogs = 100, 3
	slices.SortStableFunc(c.logs, func(a, b recordedLog) int { return cmp.Compare(a.Name, b.Name) })
	var kept []recordedLog
	longLogs := map[string]int{}
	for _, log := range c.logs {
		test, _, _ := strings.Cut(log.Name, "/")
		if len(log.Entries) >= longLog {
			longLogs[test]++
			if longLogs[test] > maxLongLogs {
				continue
			}
		}
		kept = append(kept, log)
	}
	var encoded bytes.Buffer
	if err := gob.NewEncoder(&encoded).Encode(kept); err != nil {
		return err
	}
	compressor, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		return err
	}
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = file.Write(compressor.EncodeAll(encoded.Bytes(), nil))
	return errors.Join(err, file.Close())
}

// An operation that no recording holds could change its outcome unnoticed.
func TestAnswersHoldEveryReleasedOperation(t *testing.T) {
	if *recordAnswers {
		t.Skip("the answers are being recorded")
	}
	operations := (&logv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("op")
	accepted := map[protoreflect.Name]bool{}
	for _, log := range readAnswers(t, fmt.Sprintf("testdata/answers-level%d.gob.zst", releasedLevel)) {
		for _, entry := range log.Entries {
			batch := &logv1.Batch{}
			if err := proto.Unmarshal(entry.Entry, batch); err != nil {
				t.Fatal(err)
			}
			for i, cmd := range batch.Commands {
				result := &logv1.Result{}
				if err := proto.Unmarshal(entry.Results[i], result); err != nil {
					t.Fatal(err)
				}
				if field := cmd.ProtoReflect().WhichOneof(operations); field != nil && result.Refusal == nil {
					accepted[field.Name()] = true
				}
			}
		}
	}
	for i := range operations.Fields().Len() {
		field := operations.Fields().Get(i)
		cmd := &logv1.Command{}
		cmd.ProtoReflect().Mutable(field)
		if LevelOf(cmd) <= releasedLevel && !accepted[field.Name()] {
			t.Errorf("no recorded log of level %d has an accepted %s: test it in this package, and record again", releasedLevel, field.Name())
		}
	}
}
