package prepare

import (
	"context"
	"fmt"
	"io/fs"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/workorder"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// writeTimeout keeps a hung file system from delaying the report of the failure.
const writeTimeout = 2 * time.Second

// WriteLaunchFailure puts the reason why a batch script never starts into the job's error file, where users look first. Other steps
// have a client that prints it.
func (p *Preparer) WriteLaunchFailure(ctx context.Context, order *nodev1.DesiredAttempt, files []*nodev1.TaskFiles, message string) {
	if workorder.StepID(order) != environ.BatchStep || len(files) == 0 {
		return
	}
	user, err := p.cfg.UserOf(order.GetJob().GetOwner())
	if err != nil {
		return
	}
	src, path := workorder.SourceOf(order), files[0].GetStderrPath()
	line := fmt.Sprintf("muster: error: job %d could not start on %s: %s\n", order.GetJob().GetId(), p.cfg.Spec.GetName(), message)
	mode, keep := 0o666&^fs.FileMode(src.Umask), src.AppendsOutput(order)
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	if err := user.Within(ctx, func() error { return rights.WriteOutput(path, line, mode, keep) }); err != nil {
		p.cfg.Log.Debug("a launch failure was not written to the job's error file", "step", workorder.KeyOf(order).Label(environ.BatchStep), "err", err)
	}
}
