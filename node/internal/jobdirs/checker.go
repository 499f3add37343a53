package jobdirs

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Config is the input of a Checker.
type Config struct {
	Monitor *storage.Monitor
	Paths   workorder.Paths
	UserOf  func(*apiv1.JobOwner) (rights.User, error)
	// Settings returns the cluster's.
	Settings func() *apiv1.Settings
	// Changed is called when the result of Found has changed.
	Changed func()
}

// Checker checks the directories of the attempts on one node. It is safe for concurrent use. Only Found and Forget never block.
type Checker struct {
	cfg Config

	mu    sync.Mutex
	found map[workorder.Key]*apiv1.JobStorage
}

// New returns a Checker that knows no attempt.
func New(cfg Config) *Checker {
	return &Checker{cfg: cfg, found: map[workorder.Key]*apiv1.JobStorage{}}
}

// Found returns where an attempt's directories were before its start; nil before that check, and after a restart of the agent.
func (c *Checker) Found(key workorder.Key) *apiv1.JobStorage {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.found[key]
}

// Forget drops what was found for an attempt.
func (c *Checker) Forget(key workorder.Key) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.found, key)
}

// record keeps what the survey before an attempt found.
func (c *Checker) record(order *nodev1.DesiredAttempt, found *apiv1.JobStorage) {
	if !order.GetJob().GetSpec().GetAutomaticRecovery() { // such a job fails when a directory is removed, instead of waiting for it
		found.Directories = nil
	}
	c.mu.Lock()
	c.found[workorder.KeyOf(order)] = found
	c.mu.Unlock()
	c.cfg.Changed()
}

// storageTimeout is how long a file system may take to answer, unless a third of the prepare timeout is less. The node then reports before
// the leader gives up.
const storageTimeout = 20 * time.Second

// storageRetry is the pause between checks of a file system that does not answer.
const storageRetry = time.Second

// newRequest returns what all checks of an attempt's directories have in common. It looks up the job's user, which may fail with
// a storage.Fault, too.
func (c *Checker) newRequest(order *nodev1.DesiredAttempt) (storage.Request, error) {
	job := order.GetJob()
	user, err := c.cfg.UserOf(job.GetOwner())
	if err != nil {
		return storage.Request{}, err
	}
	request := storage.Request{
		User: user, Submitted: job.GetSpec().GetSubmitMounts(), Seen: job.GetStatus().GetStorage().GetMounts(), Timeout: storageTimeout,
	}
	request.Seen = slices.Concat(request.Seen, c.Found(workorder.KeyOf(order)).GetMounts())
	if ms := c.cfg.Settings().GetPrepareTimeoutMs(); ms > 0 {
		request.Timeout = min(request.Timeout, time.Duration(ms)*time.Millisecond/3)
	}
	return request, nil
}

// CheckAttempt checks a job's directories on a node where no step begins with the attempt.
func (c *Checker) CheckAttempt(ctx context.Context, order *nodev1.DesiredAttempt) error {
	request, err := c.newRequest(order)
	if err != nil {
		return err
	}
	survey := c.cfg.Monitor.NewSurvey(request)
	if err := survey.CheckAll(ctx, c.cfg.Paths.JobDirs(order)...); err != nil {
		return err
	}
	if err := c.checkAwaitedSpace(ctx, order, request); err != nil {
		return err
	}
	c.record(order, survey.Found())
	return nil
}

// AwaitStep checks the directories of a step. A step of a running attempt also waits for a file system that does not answer, as the attempt's
// other tasks do: its failure would end the job. It waits as long as a prolog may take, which is what the controllers allow.
// countWait is called with 1 when the wait begins, and with -1 when it ends.
func (c *Checker) AwaitStep(ctx context.Context, order *nodev1.DesiredAttempt, src workorder.Source, countWait func(change int)) error {
	isSilence := func(err error) bool {
		var fault *storage.Fault
		return errors.As(err, &fault) && fault.IsSilence
	}
	err := c.checkStep(ctx, order, src)
	mayWait := order.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING
	if !mayWait || !isSilence(err) {
		return err
	}
	deadline := time.Now().Add(workorder.PrologTimeout(c.cfg.Settings()))
	countWait(1)
	defer countWait(-1)
	for isSilence(err) && time.Now().Before(deadline) && wake.Sleep(ctx, storageRetry) {
		err = c.checkStep(ctx, order, src)
	}
	return err
}

// checkStep checks the directories that a step needs. It runs after the prolog, which may mount file systems.
func (c *Checker) checkStep(ctx context.Context, order *nodev1.DesiredAttempt, src workorder.Source) error {
	request, err := c.newRequest(order)
	if err != nil {
		return err
	}
	survey := c.cfg.Monitor.NewSurvey(request)
	job, attemptPrepares := order.GetJob(), order.GetWant() == nodev1.WorkState_WORK_STATE_PREPARED
	if attemptPrepares && order.GetNodeIndex() == 0 {
		survey.Required = job.GetStatus().GetStorage().GetDirectories()
	}
	if _, err := survey.Check(ctx, src.WorkDir); err != nil {
		return err
	}
	dirs := c.cfg.Paths.FileDirs(order, src)
	switch {
	case attemptPrepares:
		dirs = append(c.cfg.Paths.JobDirs(order), dirs...)
	case job.GetSpec().GetAutomaticRecovery():
		dirs = append(c.cfg.Paths.CheckpointDirs(order), dirs...)
	}
	if err := survey.CheckAll(ctx, dirs...); err != nil {
		return err
	}
	if attemptPrepares {
		if err := c.checkAwaitedSpace(ctx, order, request); err != nil {
			return err
		}
		c.record(order, survey.Found())
	}
	return nil
}

// CheckCheckpointDir checks a directory of checkpoints.
func (c *Checker) CheckCheckpointDir(ctx context.Context, order *nodev1.DesiredAttempt, dir string, need storage.Need) error {
	request, err := c.newRequest(order)
	if err != nil {
		return err
	}
	request.Directory, request.Need = dir, need
	request.IsPrivate = !slices.Contains(c.cfg.Paths.CheckpointDirs(order), dir)
	_, err = c.cfg.Monitor.Check(ctx, request)
	return err
}

// FaultOf returns the outage in an error; nil if there is none.
func FaultOf(err error) *apiv1.StorageFault {
	if fault, ok := errors.AsType[*storage.Fault](err); ok {
		return fault.Report
	}
	return nil
}

// Explain marks the report of a failed step if an outage or a lack of space explains the failure. cause is why the agent could not
// prepare the step, and lastSave the job's last checkpoint; both may be nil.
func (c *Checker) Explain(ctx context.Context, order *nodev1.DesiredAttempt, cause error, lastSave *apiv1.Checkpoint, report *logv1.TaskReport) {
	failed, ended := report.GetPrepareFailed(), report.GetStepEnded()
	taskFailed := ended.GetFirstFailure() != nil && !ended.GetTimeLimit() && !ended.GetDeadline()
	worthChecking := failed != nil || (taskFailed && order.GetJob().GetSpec().GetAutomaticRecovery())
	if cause == nil && worthChecking {
		cause = c.recheck(ctx, order, lastSave, report)
	}
	var fault *storage.Fault
	switch {
	case !errors.As(cause, &fault):
	case failed != nil:
		failed.Sentence, failed.UsersFault, failed.StorageFault = outcome.Clip(fault.Error()), false, FaultOf(cause)
	default:
		ended.StorageFault = FaultOf(cause)
	}
}

// recheck checks the directories of a step that has failed. The job itself may have removed them, so none is required.
func (c *Checker) recheck(ctx context.Context, order *nodev1.DesiredAttempt, lastSave *apiv1.Checkpoint, report *logv1.TaskReport) error {
	request, err := c.newRequest(order)
	if err != nil {
		return err
	}
	src := workorder.SourceOf(order)
	dirs := slices.Concat([]string{src.WorkDir}, c.cfg.Paths.CheckpointDirs(order), c.cfg.Paths.FileDirs(order, src))
	if err := c.cfg.Monitor.NewSurvey(request).CheckAll(ctx, dirs...); err != nil {
		return err
	}
	if lastSave != nil { // A job that commits its checkpoints need not declare their directory.
		if err := c.CheckCheckpointDir(ctx, order, filepath.Dir(lastSave.Path), storage.Reachable); err != nil {
			return err
		}
	}
	return c.explainBySpace(ctx, order, request, lastSave, report)
}

// LacksStorage reports whether one of a job's directories has an outage.
func (c *Checker) LacksStorage(ctx context.Context, order *nodev1.DesiredAttempt) bool {
	request, err := c.newRequest(order)
	if err == nil {
		err = c.cfg.Monitor.NewSurvey(request).CheckAll(ctx, c.cfg.Paths.JobDirs(order)...)
	}
	return FaultOf(err) != nil
}
