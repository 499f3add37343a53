package ledger

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func declaring(a *Attempt) {
	a.Order.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: a.Directories, Keep: 1}
}

func TestAnotherElementsAndAnotherUsersCheckpointsAreNotReported(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		w.save("/ckpt/run1/step1", 1, complete, "1")
		w.save("/ckpt/run2/step2", 2, complete, "2")
		w.save("/ckpt/colleague/step3", 3, complete, "3")
		w.files["/ckpt/colleague/step3"].OtherUser = true
		w.keeper().Tend(ctx, attempt(1, true, func(a *Attempt) {
			declaring(a)
			a.Order.Job.Spec.Array, a.Order.Job.Status = "1-2", &apiv1.JobStatus{ArrayJobId: 3, ArrayIndexes: "1"}
		}))
		pass(time.Minute)
		w.expect("step1@1")
	})
}

func TestWeightsAreReportedOnlyAsTheControllersUnderstandThem(t *testing.T) {
	for understood, want := range map[bool]string{true: "ema1@1 ckpt2@2 ema3@3", false: "ema1@1 ckpt2@2"} {
		inTime(t, func(ctx context.Context, w *world) {
			w.save("/ckpt/ema1", 1, complete, "1")
			w.save("/ckpt/ckpt2", 2, complete, "2")
			w.save("/ckpt/ema3", 3, complete, "3")
			w.files["/ckpt/ema1"].WeightsOnly, w.files["/ckpt/ema3"].WeightsOnly = true, true
			w.keeper().Tend(ctx, attempt(1, true, func(a *Attempt) { a.Order.Retention = &nodev1.DesiredRetention{ReportWeightsOnly: understood} }))
			pass(time.Minute)
			w.expect(want)
			if got := w.journal[0].GetCheckpointSeen().GetCheckpoint().GetWeightsOnly(); got != understood {
				t.Errorf("weights_only is %v", got)
			}
		})
	}
}

// keeping is a file system on which a link leads to every checkpoint.
type keeping struct {
	*world
	asked []uint32
}

// Scan orders by path, as store.Scan does.
func (k *keeping) Scan(ctx context.Context, r store.Request) ([]checkpoint.Found, error) {
	found, err := k.world.Scan(ctx, r)
	slices.SortFunc(found, func(a, b checkpoint.Found) int { return strings.Compare(a.Path, b.Path) })
	return found, err
}

func (k *keeping) Remove(_ context.Context, r store.Request, entries []*apiv1.Checkpoint) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.asked = append(k.asked, r.Keep)
	return &store.KeptError{Reasons: map[string]string{entries[0].Path: "a link leads to it"}}
}

func TestWhatIsKeptIsLookedAtAgainOnlyAfterAChange(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		w.save("/ckpt/step1", 1, complete, "1")
		w.save("/ckpt/step2", 2, complete, "2")
		k, files := w.keeper(), &keeping{world: w}
		k.cfg.Files = files
		k.Tend(ctx, attempt(1, true, func(a *Attempt) {
			declaring(a)
			a.Order.Retention = &nodev1.DesiredRetention{Prunable: []*apiv1.Checkpoint{w.files["/ckpt/step1"].Entry()}}
		}))
		pass(10 * time.Minute)
		w.save("/ckpt/step3", 3, complete, "3")
		pass(10 * time.Minute)
		w.expect("step1@1 step2@2 step3@3")
		if !slices.Equal(files.asked, []uint32{1, 1}) {
			t.Errorf("removals were tried with keep %v", files.asked)
		}
	})
}

// slowlyRemoving is a file system on which a checkpoint looks torn for the ten minutes that its removal takes.
type slowlyRemoving struct{ *world }

func (s slowlyRemoving) Remove(ctx context.Context, r store.Request, entries []*apiv1.Checkpoint) error {
	s.save(entries[0].Path, entries[0].Step, partial, "half gone")
	time.Sleep(10 * time.Minute)
	return s.world.Remove(ctx, r, entries)
}

func TestASaveIsToldWhileAnOldOneIsBeingRemoved(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		w.save("/ckpt/step1", 1, complete, "1")
		w.save("/ckpt/step2", 2, complete, "2")
		k := w.keeper()
		k.cfg.Files = slowlyRemoving{w}
		k.Tend(ctx, attempt(1, true, func(a *Attempt) {
			declaring(a)
			a.Order.Retention = &nodev1.DesiredRetention{Prunable: []*apiv1.Checkpoint{w.files["/ckpt/step1"].Entry()}}
		}))
		pass(time.Minute)
		w.save("/ckpt/step3", 3, complete, "3")
		pass(time.Minute)
		w.expect("step1@1 step2@2 step3@3")
		pass(10 * time.Minute)
		w.expect("step1@1 step2@2 step3@3 -step1")
	})
}
