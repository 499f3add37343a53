package node

import (
	"context"
	"fmt"
	"io/fs"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/rights"
)

// appendsOutput reports whether a step keeps what its output files already hold.
func appendsOutput(order *nodev1.DesiredAttempt, src source) bool {
	isLaterAttempt := order.GetFence().GetAttempt() > 1
	return src.openAppend || (isLaterAttempt && !src.openTruncate)
}

// writeLaunchFailure puts the reason why a batch script never starts into the job's error file, where users look first. Other steps
// have a client that prints it. a.mu is not held.
func (a *Agent) writeLaunchFailure(ctx context.Context, s *step, message string) {
	a.mu.Lock()
	order, files := s.record.GetOrder(), s.record.GetFiles()
	a.mu.Unlock()
	if s.id != environ.BatchStep || len(files) == 0 {
		return
	}
	user, err := a.userOf(order.GetJob().GetOwner())
	if err != nil {
		return
	}
	src, path := sourceOf(order, order.GetSteps()[0]), files[0].GetStderrPath()
	line := fmt.Sprintf("muster: error: job %d could not start on %s: %s\n", s.key.job, a.cfg.Spec.GetName(), message)
	mode, keep := 0o666&^fs.FileMode(src.umask), appendsOutput(order, src)
	ctx, cancel := context.WithTimeout(ctx, lastWordsTimeout)
	defer cancel()
	if err := user.Within(ctx, func() error { return rights.WriteOutput(path, line, mode, keep) }); err != nil {
		a.log.Debug("a launch failure was not written to the job's error file", "step", label(s.key, s.id), "err", err)
	}
}
