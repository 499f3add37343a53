package node

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/ops/host/clustertime"
)

// Only a job that has failed for lack of space waits for it. Any other starts on full storage, because it may only read
// there, or be meant to free space.

const (
	// fullStorageLevel is the feature level from which controllers accept StorageFault.needed_bytes.
	fullStorageLevel = 11
	// estimateLasts is how long a job waits for the size of its last checkpoint. Then any free space will do for one try,
	// because a program that deletes an old checkpoint first may never have more.
	estimateLasts = time.Hour
)

// checkAwaitedSpace returns a fault while the space is missing that a job waits for.
func (a *Agent) checkAwaitedSpace(ctx context.Context, order *nodev1.DesiredAttempt, request storage.Request) error {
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
	return a.health.storage.CheckSpace(ctx, request, neededBytes)
}

// explainBySpace returns a fault if a step has failed for lack of space. lastSave may be nil.
func (a *Agent) explainBySpace(
	ctx context.Context, order *nodev1.DesiredAttempt, request storage.Request, lastSave *apiv1.Checkpoint, report *logv1.TaskReport,
) error {
	if order.GetFeatureLevel() < fullStorageLevel || !order.GetJob().GetSpec().GetAutomaticRecovery() {
		return nil
	}
	failure := storage.Failure{
		Places: a.paths.places(order, lastSave),
		Output: report.GetPrepareFailed().GetSentence() + report.GetStepEnded().GetFirstFailure().GetLastLines(),
		IsRepeated: order.GetRestartClass() == apiv1.FailureClass_FAILURE_CLASS_USER_CODE &&
			lastSave.GetFence().GetAttempt() != order.GetFence().GetAttempt(),
	}
	if report.GetPrepareFailed() != nil && !failure.MentionsSpace() {
		return nil // The supervisor has named another cause.
	}
	return a.health.storage.Explain(ctx, request, failure)
}

// lastSaveOf returns the last checkpoint of an attempt's job; nil if it has none, or if this is not its first node.
// a.mu is held.
func (a *Agent) lastSaveOf(key attemptKey) *apiv1.Checkpoint {
	for _, order := range a.control.desired {
		if keyOf(order.GetJob().GetId(), order.GetFence()) == key {
			return order.GetLastSave()
		}
	}
	return nil
}

// places returns the directories that a step may write to. lastSave may be nil.
func (p jobPaths) places(order *nodev1.DesiredAttempt, lastSave *apiv1.Checkpoint) (places []storage.Place) {
	declared := p.checkpointDirs(order)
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
	src := sourceOf(order, order.GetSteps()[0])
	src.stdinPath = ""
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(p.fileDirs(order, src)))) {
		places = append(places, storage.Place{Directory: dir, Use: storage.WritesOutput})
	}
	return append(places, storage.Place{Directory: src.workDir, Use: storage.MayOnlyRead})
}
