package launch

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
)

func nextAttempt(t *testing.T, replay *Replay) io.Reader {
	t.Helper()
	input, err := replay.NextAttempt()
	if err != nil {
		t.Fatal(err)
	}
	return input
}

func wantInput(t *testing.T, input io.Reader, want string) {
	t.Helper()
	if got, err := io.ReadAll(input); string(got) != want || err != nil {
		t.Errorf("read %d bytes, %.20q, with error %v; want %d bytes, %.20q", len(got), got, err, len(want), want)
	}
}

// openAt returns a file with a text, of which the caller has read some bytes.
func openAt(t *testing.T, text string, position int64) *os.File {
	t.Helper()
	path := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	if _, err := file.Seek(position, io.SeekStart); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestEachAttemptReadsTheWholeInput(t *testing.T) {
	for name, source := range map[string]io.Reader{"stream": strings.NewReader("one two"), "file": openAt(t, "header one two", 7)} {
		t.Run(name, func(t *testing.T) {
			replay := NewReplay(source)
			wantInput(t, io.LimitReader(nextAttempt(t, replay), 3), "one")
			wantInput(t, nextAttempt(t, replay), "one two")
			wantInput(t, nextAttempt(t, replay), "one two")
		})
	}
}

func TestAReadThatOutlastsItsAttemptLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, writer := io.Pipe()
		replay := NewReplay(source)
		first := nextAttempt(t, replay)
		go io.Copy(io.Discard, first)
		io.WriteString(writer, "early ")
		synctest.Wait()

		second := nextAttempt(t, replay)
		wantInput(t, io.LimitReader(second, 6), "early ")
		io.WriteString(writer, "late")
		writer.Close()
		wantInput(t, second, "late")
	})
}

func TestOnlyAFileIsRepeatedBeyondTheBound(t *testing.T) {
	text := string(bytes.Repeat([]byte("x"), maxKeptInput+inputPiece))
	stream := NewReplay(strings.NewReader(text))
	wantInput(t, nextAttempt(t, stream), text)
	if _, err := stream.NextAttempt(); !errors.Is(err, ErrInputNotKept) {
		t.Errorf("the second attempt on a stream: %v", err)
	}

	file := NewReplay(openAt(t, text, 0))
	wantInput(t, nextAttempt(t, file), text)
	wantInput(t, nextAttempt(t, file), text)
}
