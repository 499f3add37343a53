package workload

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// runPicker runs a trainer that loads the newest directory by itself, tears a save after every 15 s, and is rolled back.
// It has no retention, so every save must remain. It has one rank, because a late second one would see a save under way.
func (w *Workload) runPicker(ctx context.Context, random *rand.Rand) {
	job := w.newJob(history.Trainer, "picker", 1, "pick", "20")
	dir := filepath.Join(w.dir, "checkpoints", job.Spec.Name)
	if err := makeSharedDir(dir); err != nil {
		w.noteProblem("%v", err)
		return
	}
	job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{dir}, ScanIntervalS: 5}
	id, err := w.submit(ctx, w.userAPI, job, history.Constraints{})
	if err != nil {
		w.noteProblem("%v", err)
		return
	}
	w.keepRestarting(ctx, random, id)
}

func showsTornSaveAside(events []history.Event) bool {
	return slices.ContainsFunc(events, func(e history.Event) bool { return e.Kind == history.TornAside && len(e.Listing) > 0 })
}
