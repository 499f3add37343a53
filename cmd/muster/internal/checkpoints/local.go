package checkpoints

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// agentPatience outlasts a restart of the agent. The training waits meanwhile.
	agentPatience = 10 * time.Second
	// replicationPatience bounds --wait, because a set that one node never commits is never replicated.
	replicationPatience = 2 * time.Minute
	askAgainAfter       = 100 * time.Millisecond
)

// commitLocal is `muster checkpoint commit --local`.
func commitLocal(ctx context.Context, a *cli.App, in recovery.Inside, dir string, step uint64, wait bool) (err error) {
	relative, err := belowLocalDir(dir)
	if err != nil {
		return err
	}
	isCommitted := false
	defer func() {
		if !isCommitted && err != nil {
			discard(os.Getenv("MUSTER_LOCAL_DIR"), relative)
		}
	}()
	request := &nodev1.CommitLocalRequest{JobId: in.Job, Attempt: in.Attempt, Directory: relative, Step: step}
	began, patience := time.Now(), cmp.Or(a.Timeout, replicationPatience)
	for answered := began; ; {
		request.MayGoBack = !isCommitted
		callCtx, cancel := context.WithTimeout(ctx, agentPatience)
		answer, err := client.CommitLocal(callCtx, client.Config{Socket: a.Socket}, request)
		cancel()
		switch {
		case err != nil && errors.Is(callCtx.Err(), context.DeadlineExceeded):
			return fmt.Errorf("this node's agent did not answer within %v, so step %d may not be committed; go on, and commit a later step", agentPatience, step)
		case isCommitted && errdetail.Reason(err) == "PATH_REFUSED": // The directory was moved, and the part is gone too.
			return fmt.Errorf("this node's part of step %d was deleted for lack of space before it was replicated; raise --local-dir to six times a part's size", step)
		case err != nil && (connect.CodeOf(err) != connect.CodeUnavailable || time.Since(answered) > agentPatience):
			return err
		case err != nil:
		case answer.Replicated || !wait:
			return a.Report(answer, "Committed this node's part of step %d of job %d\n", step, in.Job)
		case time.Since(began) > patience:
			return fmt.Errorf("step %d is not replicated after %v; check that every node commits it, or allow more time with --timeout", step, patience)
		default:
			answered, isCommitted = time.Now(), true
		}
		if !wake.Sleep(ctx, askAgainAfter) {
			return ctx.Err()
		}
	}
}

// discard deletes a directory whose commit has failed, because nothing else would before the job leaves the node. It moves it away first:
// a call that is still on its way must not commit half of it.
func discard(root, relative string) {
	dir := filepath.Join(root, relative)
	if info, err := os.Lstat(dir); err != nil || !info.IsDir() || strings.HasPrefix(relative, ".muster") {
		return
	}
	if trash := dir + ".failed-" + rand.Text(); os.Rename(dir, trash) == nil {
		_ = os.RemoveAll(trash) // The commit's error is the one to report.
	}
}

func isInLocalDir(path string) bool {
	_, err := belowLocalDir(path)
	return err == nil
}

// belowLocalDir returns the path of a directory relative to the job's local directory.
func belowLocalDir(dir string) (string, error) {
	root := os.Getenv("MUSTER_LOCAL_DIR")
	if root == "" {
		return "", cli.Usagef("--local needs a job that was submitted with --local-dir=SIZE: MUSTER_LOCAL_DIR is not set")
	}
	absolute, err := filepath.Abs(dir)
	if err == nil {
		absolute, err = filepath.EvalSymlinks(absolute)
	}
	root, rootErr := filepath.EvalSymlinks(root)
	if err := errors.Join(err, rootErr); err != nil {
		return "", fmt.Errorf("%w; write the part into a directory below $MUSTER_LOCAL_DIR, and commit it once", err)
	}
	relative, err := filepath.Rel(root, absolute)
	if err != nil || relative == "." || !filepath.IsLocal(relative) {
		return "", cli.Usagef("%s is not below $MUSTER_LOCAL_DIR (%s); save each part in a new directory there", absolute, root)
	}
	return relative, nil
}
