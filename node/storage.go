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
	"github.com/muster-hpc/muster/ops/host/wake"
)

// storageTimeout is how long a file system may take to answer, unless a third of the prepare timeout is less. The node then reports before
// the leader gives up.
const storageTimeout = 20 * time.Second

// storageRetry is the pause between checks of a file system that does not answer.
const storageRetry = time.Second

// storageLevel is the feature level from which controllers accept JobStorage and StorageFault.
const storageLevel = 8

// storageRequest returns what all checks of an attempt's directories have in common. It looks up the job's user, which may fail with
// a storage.Fault, too. a.mu is not held.
func (a *Agent) storageRequest(order *nodev1.DesiredAttempt) (storage.Request, error) {
	job := order.GetJob()
	user, err := a.userOf(job.GetOwner())
	if err != nil {
		return storage.Request{}, err
	}
	request := storage.Request{
		User: user, Submitted: job.GetSpec().GetSubmitMounts(), Seen: job.GetStatus().GetStorage().GetMounts(), Timeout: storageTimeout,
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if at := a.attempts[keyOf(job.GetId(), order.GetFence())]; at != nil {
		request.Seen = slices.Concat(request.Seen, at.storage.GetMounts())
	}
	if ms := a.control.settings.GetPrepareTimeoutMs(); ms > 0 {
		request.Timeout = min(request.Timeout, time.Duration(ms)*time.Millisecond/3)
	}
	return request, nil
}

// accountOf is findAccount with a failed lookup turned into a fault of the node.
func (a *Agent) accountOf(owner *apiv1.JobOwner) (account, error) {
	who, err := findAccount(owner)
	if err == nil {
		err = a.checkOwnerOnTrustedNode(owner)
	}
	if refused := (*prepareError)(nil); err == nil || errors.As(err, &refused) {
		return who, err
	}
	return who, a.health.storage.NameServiceFault(owner.GetUid(), err, func() bool {
		_, err := findAccount(owner)
		return err == nil
	})
}

// userOf is whose rights count for files of a job. It may wait for the name service.
func (a *Agent) userOf(owner *apiv1.JobOwner) (rights.User, error) {
	who, err := a.accountOf(owner)
	return rights.User{UID: who.uid, GID: who.gid, Groups: who.groups}, err
}

// checkAttemptStorage checks a job's directories on a node where no step begins with the attempt.
func (a *Agent) checkAttemptStorage(ctx context.Context, order *nodev1.DesiredAttempt) error {
	request, err := a.storageRequest(order)
	if err != nil {
		return err
	}
	survey := a.health.storage.NewSurvey(request)
	if err := survey.CheckAll(ctx, a.paths.jobDirs(order)...); err != nil {
		return err
	}
	if err := a.checkAwaitedSpace(ctx, order, request); err != nil {
		return err
	}
	a.recordStorage(order, survey.Found())
	return nil
}

// awaitStepStorage is checkStepStorage. A step of a running attempt also waits for a file system that does not answer, as the attempt's
// other tasks do: its failure would end the job. It waits as long as a prolog may take, which is what the controllers allow.
func (a *Agent) awaitStepStorage(ctx context.Context, order *nodev1.DesiredAttempt, src *source) error {
	isSilence := func(err error) bool {
		var fault *storage.Fault
		return errors.As(err, &fault) && fault.IsSilence
	}
	err := a.checkStepStorage(ctx, order, src)
	mayWait := order.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING && order.GetFeatureLevel() >= awaitedLevel
	if !mayWait || !isSilence(err) {
		return err
	}
	a.mu.Lock()
	deadline := time.Now().Add(time.Duration(a.taskProgramTimeoutMS()) * time.Millisecond)
	a.mu.Unlock()
	a.changeAttempt(order, func(at *attempt) { at.storageWaits++ })
	defer a.changeAttempt(order, func(at *attempt) { at.storageWaits-- })
	for isSilence(err) && time.Now().Before(deadline) && wake.Sleep(ctx, storageRetry) {
		err = a.checkStepStorage(ctx, order, src)
	}
	return err
}

// checkStepStorage checks the directories that a step needs, and notes in src whether its files fall back on /tmp. It runs after
// the prolog, which may mount file systems.
func (a *Agent) checkStepStorage(ctx context.Context, order *nodev1.DesiredAttempt, src *source) error {
	request, err := a.storageRequest(order)
	if err != nil {
		return err
	}
	survey := a.health.storage.NewSurvey(request)
	job, attemptPrepares := order.GetJob(), order.GetWant() == nodev1.WorkState_WORK_STATE_PREPARED
	if attemptPrepares && order.GetNodeIndex() == 0 {
		survey.Required = job.GetStatus().GetStorage().GetDirectories()
	}
	workDir, err := survey.Check(ctx, src.workDir)
	if err != nil {
		return err
	}
	src.filesFallBack = workDir.Absent() && order.GetFeatureLevel() < keptWorkDirLevel
	dirs := a.paths.fileDirs(order, *src)
	switch {
	case attemptPrepares:
		dirs = append(a.paths.jobDirs(order), dirs...)
	case job.GetSpec().GetAutomaticRecovery():
		dirs = append(a.paths.checkpointDirs(order), dirs...)
	}
	if err := survey.CheckAll(ctx, dirs...); err != nil {
		return err
	}
	if attemptPrepares {
		if err := a.checkAwaitedSpace(ctx, order, request); err != nil {
			return err
		}
		a.recordStorage(order, survey.Found())
	}
	return nil
}

// recordStorage keeps what the survey before an attempt found.
func (a *Agent) recordStorage(order *nodev1.DesiredAttempt, found *apiv1.JobStorage) {
	if !order.GetJob().GetSpec().GetAutomaticRecovery() { // such a job fails when a directory is removed, instead of waiting for it
		found.Directories = nil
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
	request, err := a.storageRequest(order)
	if err != nil {
		return err
	}
	request.Directory, request.Need = dir, need
	request.IsPrivate = !slices.Contains(a.paths.checkpointDirs(order), dir)
	_, err = a.health.storage.Check(ctx, request)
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

// attributeToStorage marks the report of a failed step if an outage or a lack of space explains the failure. a.mu is not held.
func (a *Agent) attributeToStorage(ctx context.Context, s *step, report *logv1.TaskReport) {
	a.mu.Lock()
	order, cause, lastSave := s.record.GetOrder(), s.prepareErr, a.lastSaveOf(s.key)
	a.mu.Unlock()
	failed, ended := report.GetPrepareFailed(), report.GetStepEnded()
	taskFailed := ended.GetFirstFailure() != nil && !ended.GetTimeLimit() && !ended.GetDeadline()
	worthChecking := failed != nil || (taskFailed && order.GetJob().GetSpec().GetAutomaticRecovery())
	if cause == nil && worthChecking {
		cause = a.recheckStorage(ctx, order, lastSave, report)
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
func (a *Agent) recheckStorage(ctx context.Context, order *nodev1.DesiredAttempt, lastSave *apiv1.Checkpoint, report *logv1.TaskReport) error {
	request, err := a.storageRequest(order)
	if err != nil {
		return err
	}
	src := sourceOf(order, order.GetSteps()[0])
	dirs := slices.Concat([]string{src.workDir}, a.paths.checkpointDirs(order), a.paths.fileDirs(order, src))
	if err := a.health.storage.NewSurvey(request).CheckAll(ctx, dirs...); err != nil {
		return err
	}
	if lastSave != nil { // A job that commits its checkpoints need not declare their directory.
		if err := a.checkCheckpointStorage(ctx, order, filepath.Dir(lastSave.Path), storage.Reachable); err != nil {
			return err
		}
	}
	return a.explainBySpace(ctx, order, request, lastSave, report)
}
