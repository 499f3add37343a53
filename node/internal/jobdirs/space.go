package jobdirs

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// estimateLasts is how long a job waits for the size of its last checkpoint. Then any free space will do for one try,
// because a program that deletes an old checkpoint first may never have more.
const estimateLasts = time.Hour

// checkAwaitedSpace returns a fault while the space is missing that a job waits for.
func (c *Checker) checkAwaitedSpace(ctx context.Context, order *nodev1.DesiredAttempt, request storage.Request) error {
	status := order.GetJob().GetStatus()
	neededBytes := status.GetStorageFault().GetNeededBytes()
	request.Directory = status.GetStorageFault().GetDirectory()
	if request.Directory == "" && order.GetCommitted() != nil {
		request.Directory, request.IsPrivate = filepath.Dir(order.Committed.Path), true
	}
	if neededBytes == 0 || request.Directory == "" {
		return nil
	}
	if since := status.GetIntervention().GetTime(); since != nil && clustertime.Now().Sub(since.AsTime()) > estimateLasts {
		neededBytes = storage.MinFreeBytes
	}
	return c.cfg.Monitor.CheckSpace(ctx, request, neededBytes)
}

// explainBySpace returns a fault if a step has failed for lack of space. lastSave may be nil.
func (c *Checker) explainBySpace(
	ctx context.Context, order *nodev1.DesiredAttempt, request storage.Request, lastSave *apiv1.Checkpoint, report *logv1.TaskReport,
) error {
	if !order.GetJob().GetSpec().GetAutomaticRecovery() {
		return nil
	}
	failure := storage.Failure{
		Places: c.places(order, lastSave),
		Output: report.GetPrepareFailed().GetSentence() + report.GetStepEnded().GetFirstFailure().GetLastLines(),
		IsRepeated: order.GetRestartClass() == apiv1.FailureClass_FAILURE_CLASS_USER_CODE &&
			lastSave.GetFence().GetAttempt() != order.GetFence().GetAttempt(),
	}
	if report.GetPrepareFailed() != nil && !failure.MentionsSpace() {
		return nil // The supervisor has named another cause.
	}
	return c.cfg.Monitor.Explain(ctx, request, failure)
}

// places returns the directories that a step may write to. lastSave may be nil.
func (c *Checker) places(order *nodev1.DesiredAttempt, lastSave *apiv1.Checkpoint) (places []storage.Place) {
	declared := c.cfg.Paths.CheckpointDirs(order)
	if lastSave != nil {
		place := storage.Place{Directory: filepath.Dir(lastSave.Path), Use: storage.Saves, IsPrivate: true, SaveBytes: lastSave.Bytes}
		holdsSave := func(dir string) bool { return strings.HasPrefix(lastSave.Path+"/", filepath.Clean(dir)+"/") }
		if i := slices.IndexFunc(declared, holdsSave); i >= 0 {
			place.Directory, place.IsPrivate = declared[i], false
			declared = slices.Delete(declared, i, i+1)
		}
		places = append(places, place)
	}
	hasNoSave := lastSave == nil && order.GetNodeIndex() == 0
	for _, dir := range declared {
		places = append(places, storage.Place{Directory: dir, Use: storage.Saves, AwaitsFirstSave: hasNoSave})
	}
	src := workorder.SourceOf(order)
	src.StdinPath = ""
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(c.cfg.Paths.FileDirs(order, src)))) {
		places = append(places, storage.Place{Directory: dir, Use: storage.WritesOutput})
	}
	return append(places, storage.Place{Directory: src.WorkDir, Use: storage.MayOnlyRead})
}
