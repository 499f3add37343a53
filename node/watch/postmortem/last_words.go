package postmortem

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxLastWords bounds what is reported of a failed task's standard error, as the protocol does.
	maxLastWords = 1024
	// maxBeginning is more than Muster's own line at the beginning of an attempt has, which is not told: a path and a reason are in it.
	maxBeginning = 8 << 10
	// lastWordsTimeout bounds the reading of that output, so that a hung file system does not delay the step's end.
	lastWordsTimeout = 2 * time.Second
)

// firstFailure tells the first task of a step that ended with an error by itself, and what it said last; nil if none did.
func (e *Examiner) firstFailure(ctx context.Context, s Step) *apiv1.FailedTask {
	first, exit := outcome.FindFirstFailed(s.Final)
	order, node, dir, files := s.Order, s.NodeNumber, s.Dir, s.Files
	if first == nil || dir == "" {
		return nil
	}
	failed := &apiv1.FailedTask{Rank: first.GetRank(), Node: node, Code: exit.GetCode(), Signal: exit.GetSignal()}
	if ns := first.GetUnixNs(); ns != 0 {
		failed.Time = timestamppb.New(time.Unix(0, ns).Add(clustertime.Offset()))
	}
	path, spool := "", rights.User{} // the agent's own
	from, most := int64(first.GetStderrOffset()), int64(maxLastWords+maxBeginning)
	for _, f := range files {
		if f.GetRank() == first.GetRank() {
			path = f.GetStderrPath()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, lastWordsTimeout)
	defer cancel()
	var data []byte
	who, err := e.UserOf(order.GetJob().GetOwner())
	switch {
	case path == "":
		data, err = spool.Tail(ctx, filepath.Join(dir, run.ErrFile(first.GetRank())), from, most)
	case err == nil:
		data, err = who.Tail(ctx, path, from, most)
	}
	if err != nil { // a device, or a file system that does not answer
		e.Log.Debug("cannot read the last output of a task", "step", s.label(), "err", err)
	}
	failed.LastLines = lastWords(ownWords(data, workorder.RestartLinePrefix(order)))
	return failed
}

// ownWords leaves out Muster's line at the beginning of the attempt, and what is before it, and returns as much of the rest as is told.
func ownWords(data []byte, beginning string) []byte {
	if i := bytes.LastIndex(data, []byte(beginning)); i >= 0 {
		_, data, _ = bytes.Cut(data[i:], []byte("\n"))
	}
	return data[max(0, len(data)-maxLastWords):]
}

// lastWords makes text of the end of a task's standard error: whole lines as far as there are any, valid, and without what a terminal would obey.
func lastWords(data []byte) string {
	text := string(data)
	if len(data) == maxLastWords {
		if _, rest, ok := strings.Cut(text, "\n"); ok && strings.TrimSpace(rest) != "" {
			text = rest
		}
	}
	text = strings.Map(func(r rune) rune {
		if r == utf8.RuneError || r < ' ' && r != '\n' && r != '\t' || r >= 0x7f && r < 0xa0 {
			return -1
		}
		return r
	}, text)
	return strings.TrimRight(text, "\n\t ")
}
