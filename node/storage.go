package node

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/mounts"
)

// Bounds; rows of docs/limits.md.
const (
	// storageTimeout is how long a file system may take to answer, unless a third of the prepare timeout is less.
	storageTimeout = 20 * time.Second
	// maxStoragePaths bounds the directories that are checked for one step, and each list of a JobStorage.
	maxStoragePaths = 32
)

// storageLevel is the feature level from which controllers accept JobStorage and StorageFault.
const storageLevel = 8

// storageCheck checks directories of one attempt, and collects where they are.
type storageCheck struct {
	monitor *storage.Monitor
	request storage.Request
	// required are directories that an earlier attempt saw and that must still exist.
	required []string
	checked  []string
	found    apiv1.JobStorage
}

// newStorageCheck looks up the job's user, which may fail with a fault, too. a.mu is not held.
func (a *Agent) newStorageCheck(order *nodev1.DesiredAttempt) (*storageCheck, error) {
	job := order.GetJob()
	user, err := a.userOf(job.GetOwner())
	if err != nil {
		return nil, err
	}
	r := storage.Request{
		User: user, Submitted: job.GetSpec().GetSubmitMounts(), Seen: job.GetStatus().GetStorage().GetMounts(), Timeout: storageTimeout,
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if at := a.attempts[keyOf(job.GetId(), order.GetFence())]; at != nil {
		r.Seen = slices.Concat(r.Seen, at.storage.GetMounts())
	}
	if ms := a.control.settings.GetPrepareTimeoutMs(); ms > 0 {
		r.Timeout = min(r.Timeout, time.Duration(ms)*time.Millisecond/3)
	}
	return &storageCheck{monitor: a.storage, request: r}, nil
}

// accountOf is findAccount with a failed lookup turned into a fault of the node.
func (a *Agent) accountOf(owner *apiv1.JobOwner) (account, error) {
	who, err := findAccount(owner)
	if refused := (*prepareError)(nil); err == nil || errors.As(err, &refused) {
		return who, err
	}
	return who, a.storage.NameServiceFault(owner.GetUid(), err, func() bool {
		_, err := findAccount(owner)
		return err == nil
	})
}

// userOf is whose rights count for files of a job. It may wait for the name service.
func (a *Agent) userOf(owner *apiv1.JobOwner) (rights.User, error) {
	who, err := a.accountOf(owner)
	return rights.User{UID: who.uid, GID: who.gid, Groups: who.groups}, err
}

// directory checks one directory.
func (c *storageCheck) directory(ctx context.Context, dir string) (mounts.Location, error) {
	r := c.request
	r.Directory = dir
	if slices.Contains(c.required, dir) {
		r.Need = storage.Present
	}
	location, err := c.monitor.Check(ctx, r)
	if err != nil {
		return location, err
	}
	c.checked = append(c.checked, dir)
	for _, point := range location.Mounts() {
		if !slices.Contains(c.found.Mounts, point) && len(c.found.Mounts) < maxStoragePaths {
			c.found.Mounts = append(c.found.Mounts, point)
		}
	}
	if location.Err == nil {
		c.found.Directories = append(c.found.Directories, dir)
	}
	return location, nil
}

// directories checks those of the directories that have not been checked yet.
func (c *storageCheck) directories(ctx context.Context, dirs ...string) error {
	for _, dir := range dirs {
		if !filepath.IsAbs(dir) || slices.Contains(c.checked, dir) || len(c.checked) >= maxStoragePaths {
			continue
		}
		if _, err := c.directory(ctx, dir); err != nil {
			return err
		}
	}
	return nil
}

// checkAttemptStorage checks a job's directories on a node where no step begins with the attempt.
func (a *Agent) checkAttemptStorage(ctx context.Context, order *nodev1.DesiredAttempt) error {
	check, err := a.newStorageCheck(order)
	if err != nil {
		return err
	}
	if err := check.directories(ctx, a.paths.jobDirs(order)...); err != nil {
		return err
	}
	a.storageChecked(order, check)
	return nil
}

// checkStepStorage checks the directories that a step needs, and notes in src whether its working directory is absent. It runs after
// the prolog, which may mount file systems.
func (a *Agent) checkStepStorage(ctx context.Context, order *nodev1.DesiredAttempt, src *source) error {
	check, err := a.newStorageCheck(order)
	if err != nil {
		return err
	}
	job, attemptPrepares := order.GetJob(), order.GetWant() == nodev1.WorkState_WORK_STATE_PREPARED
	if attemptPrepares && order.GetNodeIndex() == 0 {
		check.required = job.GetStatus().GetStorage().GetDirectories()
	}
	workDir, err := check.directory(ctx, src.workDir)
	if err != nil {
		return err
	}
	src.workDirAbsent = workDir.Absent()
	dirs := a.paths.fileDirs(order, *src)
	switch {
	case attemptPrepares:
		dirs = append(a.paths.jobDirs(order), dirs...)
	case job.GetSpec().GetAutomaticRecovery():
		dirs = append(a.paths.checkpointDirs(order), dirs...)
	}
	if err := check.directories(ctx, dirs...); err != nil {
		return err
	}
	if attemptPrepares {
		a.storageChecked(order, check)
	}
	return nil
}

// storageChecked keeps what the check before an attempt found.
func (a *Agent) storageChecked(order *nodev1.DesiredAttempt, check *storageCheck) {
	found := &apiv1.JobStorage{Mounts: check.found.Mounts}
	if order.GetJob().GetSpec().GetAutomaticRecovery() { // other jobs fail when a directory is removed
		found.Directories = check.found.Directories
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if at := a.attempts[keyOf(order.GetJob().GetId(), order.GetFence())]; at != nil {
		at.storage = found
	}
	a.work.Notify()
}

// hasStorage reports whether the attempt's directories were found, by this or an earlier life of the agent. Checkpoints are not
// looked at before. a.mu is held.
func (at *attempt) hasStorage() bool {
	if at.storage != nil || at.record.GetStartBootNs() != 0 {
		return true
	}
	for _, s := range at.steps {
		if s.adopted {
			return true
		}
	}
	return false
}

// storageToReport is what the controllers are told of where the attempt's directories are; nil if nothing. a.mu is held.
func (at *attempt) storageToReport(order *nodev1.DesiredAttempt) *apiv1.JobStorage {
	wanted := order.GetFeatureLevel() >= storageLevel && order.GetNodeIndex() == 0 && order.GetWant() == nodev1.WorkState_WORK_STATE_PREPARED
	if !wanted || len(at.storage.GetMounts())+len(at.storage.GetDirectories()) == 0 {
		return nil
	}
	return at.storage
}

// checkCheckpointStorage is ledger.Attempt.Storage.
func (a *Agent) checkCheckpointStorage(ctx context.Context, order *nodev1.DesiredAttempt, dir string, need storage.Need) error {
	check, err := a.newStorageCheck(order)
	if err != nil {
		return err
	}
	r := check.request
	r.Directory, r.Need = dir, need
	_, err = a.storage.Check(ctx, r)
	return err
}

// faultToReport returns the outage in an error; nil if there is none, or if the controllers would refuse a report with one.
func faultToReport(order *nodev1.DesiredAttempt, err error) *apiv1.StorageFault {
	var fault *storage.Fault
	if order.GetFeatureLevel() < storageLevel || !errors.As(err, &fault) {
		return nil
	}
	return fault.Report
}

// attributeToStorage marks the report of a failed step if an outage explains the failure. a.mu is not held.
func (a *Agent) attributeToStorage(ctx context.Context, s *step, report *logv1.TaskReport) {
	a.mu.Lock()
	order, cause := s.record.GetOrder(), s.prepareErr
	a.mu.Unlock()
	failed, ended := report.GetPrepareFailed(), report.GetStepEnded()
	taskFailed := ended.GetFirstFailure() != nil && !ended.GetTimeLimit() && !ended.GetDeadline()
	worthChecking := failed != nil || (taskFailed && order.GetJob().GetSpec().GetAutomaticRecovery())
	if cause == nil && worthChecking {
		cause = a.recheckStorage(ctx, order)
	}
	var fault *storage.Fault
	switch {
	case !errors.As(cause, &fault):
	case failed != nil:
		failed.Sentence, failed.UsersFault, failed.StorageFault = clip(fault.Error()), false, faultToReport(order, cause)
	default:
		ended.StorageFault = faultToReport(order, cause)
	}
}

// recheckStorage checks the directories of a step that has failed. The job itself may have removed them, so none is required.
func (a *Agent) recheckStorage(ctx context.Context, order *nodev1.DesiredAttempt) error {
	check, err := a.newStorageCheck(order)
	if err != nil {
		return err
	}
	src := sourceOf(order, order.GetSteps()[0])
	return check.directories(ctx, slices.Concat([]string{src.workDir}, a.paths.checkpointDirs(order), a.paths.fileDirs(order, src))...)
}
