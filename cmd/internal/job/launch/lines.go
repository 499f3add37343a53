package launch

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/job/wholelines"
	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// joinsLines reports whether unlabelled output of several tasks is printed, and is to be kept in whole lines.
func (o *Options) joinsLines(tasks uint32) bool {
	if o.Label || o.Unbuffered || tasks < 2 {
		return false
	}
	switch {
	case o.NoStdout:
		return o.OnlyStderr == nil
	case o.NoStderr:
		return o.OnlyStdout == nil
	default:
		return o.OnlyStdout == nil || o.OnlyStderr == nil || *o.OnlyStdout != *o.OnlyStderr
	}
}

func (s source) forJoiner() wholelines.Source {
	return wholelines.Source{Rank: s.rank, IsStderr: s.stream == nodev1.OutputStream_OUTPUT_STREAM_STDERR}
}

// join prints the complete lines of a piece. The caller holds mu.
func (p *printer) join(at source, data []byte) {
	p.lines.Write(at.forJoiner(), data)
	if p.lines.IsWaiting() {
		p.lineWaits.Notify()
	}
}

// showUnfinishedLines prints prompts and progress bars when they are due, until ctx ends.
func (p *printer) showUnfinishedLines(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.lineWaits:
		}
		for isWaiting := true; isWaiting && ctx.Err() == nil; {
			wake.Sleep(ctx, wholelines.RedrawDelay)
			isWaiting = p.advanceLines(wholelines.RedrawDelay)
		}
	}
}

// advanceLines counts one interval, however long it really took, and none while output is being written. So neither a stopped process
// nor a slow reader of the output breaks a line whose end is already on its way.
func (p *printer) advanceLines(interval time.Duration) (isWaiting bool) {
	if !p.mu.TryLock() {
		return true
	}
	defer p.mu.Unlock()
	p.lines.Advance(interval)
	return p.lines.IsWaiting()
}
