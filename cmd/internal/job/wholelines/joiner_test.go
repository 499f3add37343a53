package wholelines

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"
)

func joinInto(out *bytes.Buffer) *Joiner {
	return New(out, out, func(_ Source, data []byte) { out.Write(data) })
}

func TestAnyBytesInAnyPiecesArriveUnchangedAndAsLines(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	sent, got := map[Source][]byte{}, map[Source][]byte{}
	isFlushing := false
	j := New(nil, nil, func(from Source, data []byte) {
		if !isFlushing && data[len(data)-1] != '\n' {
			t.Fatalf("%v emits a part of a line: %q", from, data)
		}
		got[from] = append(got[from], data...)
	})
	for range 5000 {
		from := Source{Rank: random.Uint32N(3), IsStderr: random.IntN(2) == 0}
		piece := make([]byte, random.IntN(600))
		for i := range piece {
			piece[i] = byte(random.Uint32())
		}
		sent[from] = append(sent[from], piece...)
		j.Write(from, piece)
		clear(piece) // callers reuse their buffers
	}
	isFlushing = true
	j.Flush()
	for from := range sent {
		if !bytes.Equal(got[from], sent[from]) {
			t.Errorf("%v: the %d bytes that arrived differ from the %d sent", from, len(got[from]), len(sent[from]))
		}
	}
	if j.heldBytes != 0 || j.IsWaiting() {
		t.Errorf("%d bytes are still held", j.heldBytes)
	}
}

func TestWhenAnUnfinishedLineAppears(t *testing.T) {
	device, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	for name, test := range map[string]struct {
		output *os.File
		text   string
		delay  time.Duration
	}{
		"a prompt":               {nil, "name? ", promptDelay},
		"a prompt on a terminal": {device, "name? ", RedrawDelay},
		"a progress bar":         {nil, "\r 10%", RedrawDelay},
	} {
		var out bytes.Buffer
		j := New(test.output, nil, func(_ Source, data []byte) { out.Write(data) })
		j.Write(Source{}, []byte(test.text))
		j.Advance(test.delay)
		early := out.String()
		j.Write(Source{}, []byte(".")) // more of the line does not restart the wait
		j.Advance(time.Millisecond)
		if early != "" || out.String() != test.text+"." {
			t.Errorf("%s: %q before the delay, %q after it", name, early, out.String())
		}
	}
}

func TestALineCutByAFullBufferWaitsForItsEnd(t *testing.T) {
	var out bytes.Buffer
	j := joinInto(&out)
	first := strings.Repeat("x", blockBytes-3) + "\n"
	j.Write(Source{}, []byte(first+"lo"))
	j.Advance(time.Hour)
	j.Write(Source{Rank: 1}, []byte("other\n"))
	j.Write(Source{}, []byte("ss\n"))
	if got := strings.TrimPrefix(out.String(), first); got != "other\nloss\n" {
		t.Errorf("got %q", got)
	}
}

func TestMemoryIsBounded(t *testing.T) {
	piece := make([]byte, maxLineBytes/2)
	for _, test := range []struct{ tasks, pieces, bound int }{{1, 5, maxLineBytes}, {140, 1, maxHeldBytes}} {
		t.Run(fmt.Sprint(test.tasks, " tasks"), func(t *testing.T) {
			held := 0
			j := New(nil, nil, func(_ Source, data []byte) { held -= len(data) })
			for i := range test.tasks * test.pieces {
				held += len(piece)
				j.Write(Source{Rank: uint32(i % test.tasks)}, piece)
				if held > test.bound {
					t.Fatalf("%d bytes are held", held)
				}
			}
			if j.Flush(); held != 0 {
				t.Errorf("%d bytes are lost", held)
			}
		})
	}
}

func TestLinesAreWholeAgainAfterAnOverlongOne(t *testing.T) {
	var out bytes.Buffer
	j := joinInto(&out)
	j.Write(Source{}, make([]byte, maxLineBytes+1))
	out.Reset()
	j.Write(Source{}, []byte("\na"))
	j.Write(Source{Rank: 1}, []byte("other\n"))
	j.Write(Source{}, []byte("b\n"))
	if out.String() != "\nother\nab\n" {
		t.Errorf("got %q", out.String())
	}
}
