package ledger

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestALaterSaveOfALowerStepIsFoundBeforeTheJobRestarts(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		w.save("/ckpt/epoch1_step500", 500, complete, "1")
		a := offer(w, "epoch1_step500")
		a.Order.Retention = &nodev1.DesiredRetention{ReportWeightsOnly: true}
		pass(time.Minute)
		w.save("/ckpt/epoch2_step100", 100, complete, "2")
		w.keeper().Tend(ctx, a)
		pass(time.Minute)
		w.expect("epoch2_step100@100")
	})
}

func TestAStepOfTheFileServersClockMakesNoEarlierSaveTheLatest(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		w.save("/ckpt/step100", 100, complete, "1")
		pass(time.Minute)
		w.save("/ckpt/step500", 500, complete, "2")
		a := offer(w, "step500")
		a.Order.Retention = &nodev1.DesiredRetention{ReportWeightsOnly: true}
		for _, f := range w.files {
			f.Last = f.Last.Add(time.Hour)
		}
		w.keeper().Tend(ctx, a)
		pass(time.Minute)
		w.expect("")
	})
}

func TestTheLastSaveIsReportedAmongTooManyOfHigherSteps(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		for step := range uint64(maxTold) {
			w.save(fmt.Sprint("/ckpt/epoch1_step", 2+step), 2+step, complete, "1")
		}
		pass(time.Minute)
		w.save("/ckpt/epoch2_step1", 1, complete, "2")
		w.keeper().Tend(ctx, attempt(1, true, nil))
		pass(time.Minute)
		if !strings.Contains(w.told(), "epoch2_step1@1") {
			t.Errorf("told %s", w.told())
		}
	})
}

func TestAJobThatStartsOverReportsTheCheckpointsItCannotUse(t *testing.T) {
	// Below feature level 8, such a report would replace a commit of the same path.
	for _, hasLevel8 := range []bool{true, false} {
		inTime(t, func(ctx context.Context, w *world) {
			w.save("/ckpt/step_400", 400, unknown, "1")
			a := attempt(2, false, nil)
			a.Order.Retention = &nodev1.DesiredRetention{ReportWeightsOnly: hasLevel8}
			w.keeper().Tend(ctx, a)
			pass(time.Minute)
			if strings.Contains(w.told(), "step_400@400") != hasLevel8 {
				t.Errorf("level 8: %t; told %q", hasLevel8, w.told())
			}
		})
	}
}

func TestAFailedScanIsNoEmptyDirectory(t *testing.T) {
	for _, hangs := range []bool{true, false} {
		inTime(t, func(ctx context.Context, w *world) {
			w.hangs = hangs
			k, a := w.keeper(), attempt(2, false, func(a *Attempt) { a.Order.Alone = true })
			k.Tend(ctx, a)
			pass(checkPatience / 2)
			wasChecking := k.IsChecking(a.Name)
			pass(time.Minute)
			if _, isReady, err := k.Checked(a); !isReady || (err != nil) != hangs || wasChecking != hangs || k.IsChecking(a.Name) {
				t.Errorf("hangs: %t; was checking: %t; ready %t, %v", hangs, wasChecking, isReady, err)
			}
		})
	}
}
