package ledger

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/internal/storage"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// movingWorld is a world that sets every partial entry aside.
type movingWorld struct {
	*world
	moved []string
}

func (w *movingWorld) arrange(_ context.Context, _ store.Request, ledger []*apiv1.Checkpoint, _ store.Rules) (
	moved []*apiv1.Checkpoint, _ []*apiv1.Finding, _ error) {
	for _, c := range ledger {
		if c.Verdict == partial {
			c.AsidePath = "/aside"
			moved, w.moved = append(moved, c), append(w.moved, c.Path)
		}
	}
	return moved, nil, nil
}

func (w *movingWorld) bringBack(context.Context, store.Request, []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error) {
	return nil, nil
}

func keeperOfTornSave(t *testing.T) (*movingWorld, *Keeper) {
	w := &movingWorld{world: newWorld(t)}
	w.save("/ckpt/a", 10, partial, "1")
	k := w.keeper()
	k.cfg.Files = w
	t.Cleanup(k.Wait)
	return w, k
}

func restartWith(ledger ...*apiv1.Checkpoint) Attempt {
	return attempt(2, false, func(a *Attempt) { a.Order.Alone, a.Order.Ledger = true, &logv1.Ledger{Checkpoints: ledger} })
}

func tornSave(asidePath string) *apiv1.Checkpoint {
	return &apiv1.Checkpoint{Path: "/ckpt/a", Step: 10, Verdict: partial, ManifestHash: "1", AsidePath: asidePath}
}

func TestAnUnreportedTornSaveIsEnteredMovedAndRecordedBeforeTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, k := keeperOfTornSave(t)
		for i, stage := range []struct {
			order Attempt
			moved string
		}{{restartWith(), ""}, {restartWith(tornSave("")), "/ckpt/a"}, {restartWith(tornSave("/aside")), "/ckpt/a"}} {
			k.Tend(t.Context(), stage.order)
			time.Sleep(time.Minute) // No controller takes the reports meanwhile.
			synctest.Wait()
			_, ready, err := k.Checked(stage.order)
			if ready != (i == 2) || err != nil || strings.Join(w.moved, " ") != stage.moved {
				t.Fatalf("order %d: ready %t, %v; moved %v", i, ready, err, w.moved)
			}
		}
	})
}

func TestNothingIsSetAsideWithoutAnOrderOrDuringAnOutage(t *testing.T) {
	for name, change := range map[string]func(*Attempt){
		"no ledger":    func(a *Attempt) { a.Order.Ledger = nil },
		"switched off": func(a *Attempt) { a.Order.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{LeaveInPlace: true} },
		"outage": func(a *Attempt) {
			a.Storage = func(context.Context, string, storage.Need) error { return errors.New("not mounted") }
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, k := keeperOfTornSave(t)
			a := restartWith(tornSave(""))
			change(&a)
			k.Tend(t.Context(), a)
			synctest.Wait()
			if _, ready, err := k.Checked(a); !ready || (err != nil) != (name == "outage") || len(w.moved) > 0 || w.told() != "" {
				t.Errorf("%s: ready %t, %v; moved %v; told %q", name, ready, err, w.moved, w.told())
			}
		})
	}
}

func TestARestartBeginsAfterTheSecondOfARejectedSave(t *testing.T) {
	for _, c := range []struct {
		name      string
		age       time.Duration
		isSkipped bool
		waits     bool
	}{
		{"just skipped", 0, true, true},
		{"saved by a clock that is ahead", -time.Hour, true, true},
		{"skipped earlier", time.Second, true, false},
		{"sound", 0, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			k := newWorld(t).keeper()
			t.Cleanup(k.Wait)
			saved := timestamppb.New(time.Now().Add(-c.age))
			a := restartWith(&apiv1.Checkpoint{Path: "/ckpt/a", Verdict: complete, Skipped: c.isSkipped, ModifyTime: saved})
			k.Tend(t.Context(), a)
			for _, wantReady := range []bool{!c.waits, true} {
				synctest.Wait()
				if _, isReady, err := k.Checked(a); isReady != wantReady || err != nil {
					t.Errorf("%s: ready is %t instead of %t: %v", c.name, isReady, wantReady, err)
				}
				time.Sleep(manifestResolution)
			}
		})
	}
}
