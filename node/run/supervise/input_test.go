package supervise

import (
	"io"
	"strings"
	"testing"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

type recordingPipe struct{ strings.Builder }

func (*recordingPipe) Close() error { return nil }

func TestEachByteOfSeveralWritersArrivesOnce(t *testing.T) {
	const launcher, first, second = 0, firstGuestOffset + 5000, firstGuestOffset + 100
	in, pipe := newInput(), new(recordingPipe)
	in.pipes = []io.WriteCloser{pipe}
	for _, piece := range []*supervisorv1.Input{
		{Offset: launcher, Data: []byte("ab")},
		{Offset: first, Data: []byte("12")},
		{Offset: launcher + 2, Data: []byte("cd")},
		{Offset: second, Data: []byte("XY")},
		{Offset: first, Data: []byte("12")}, // Its answer was lost.
		{Offset: first + 2, Data: []byte("34")},
		{Offset: launcher + 2, Data: []byte("cd")},
		{Offset: first + 2, Data: []byte("3")},
		{Offset: launcher + 4, Data: []byte("e"), End: true},
	} {
		answered, refusal := in.accept(request{Request: &supervisorv1.Request{Verb: &supervisorv1.Request_Input{Input: piece}}})
		if refusal != "" {
			t.Fatalf("%v: %s", piece, refusal)
		}
		if !answered {
			<-in.done
			in.finished()
		}
	}
	if got := pipe.String(); got != "ab12cdXY34e" || in.taken != 5 || !in.ended {
		t.Errorf("the task got %q, %d bytes of it from the launcher; ended: %v", got, in.taken, in.ended)
	}
}
