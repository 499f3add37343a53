package joblogs

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// scriptedLogs answers each read of a rank's stdout with its next piece.
type scriptedLogs struct {
	apiv1connect.LogServiceClient
	pieces [][]string
}

func (l *scriptedLogs) ReadLog(_ context.Context, r *apiv1.ReadLogRequest) (*apiv1.ReadLogResponse, error) {
	answer := &apiv1.ReadLogResponse{Attempt: 1, Tasks: uint32(len(l.pieces)), Offset: r.Offset, End: new(true)}
	if left := l.pieces[r.Rank]; !r.Stderr && r.MaxBytes != 1 {
		answer.Data, answer.End = []byte(left[0]), new(len(left) == 1)
		l.pieces[r.Rank] = left[1:]
	}
	answer.NextOffset = new(r.Offset + uint64(len(answer.Data)))
	return answer, nil
}

func TestFollowKeepsLinesWholeAndShowsPrompts(t *testing.T) {
	silence := make([]string, 20)
	for want, pieces := range map[string][][]string{
		"other\none\nend": {{"on", "e\nend"}, {"other\n"}},
		"name? other\n":   {append([]string{"name? ", "", ""}, silence...), append(silence, "other\n")},
	} {
		synctest.Test(t, func(t *testing.T) {
			var out bytes.Buffer
			p := &Printer{Logs: &scriptedLogs{pieces: pieces}, Stdout: &out, Stderr: &out}
			if err := p.Follow(t.Context(), 1); err != nil || out.String() != want {
				t.Errorf("got %q, %v; want %q", out.String(), err, want)
			}
		})
	}
}
