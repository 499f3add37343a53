package ledger

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

func respond(a *Attempt, response apiv1.Response, kinds ...apiv1.FindingKind) {
	rules := &apiv1.Policy{}
	for _, kind := range kinds {
		rules.Rules = append(rules.Rules, &apiv1.FindingRule{Finding: kind, Response: response})
	}
	a.Order.Job.Spec.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true), Policy: rules}
}

func (w *world) findings() (evidence []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range w.journal {
		if f := r.GetFinding(); f != nil {
			evidence = append(evidence, f.Message)
		}
	}
	return evidence
}

// reviewingWorld has no reason to keep any checkpoint.
type reviewingWorld struct{ *world }

func (reviewingWorld) review(context.Context, store.Request, []*apiv1.Checkpoint) (map[string]string, error) {
	return nil, nil
}

func TestRetentionFollowsEachChangeOfThePolicy(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		w.save("/ckpt/step1", 1, complete, "1")
		w.save("/ckpt/step2", 2, complete, "2")
		k, old := w.keeper(), w.files["/ckpt/step1"].Entry()
		k.cfg.Files = reviewingWorld{w}
		for findings, response := range []apiv1.Response{policy.Off, policy.Warn, policy.Act} {
			k.Tend(ctx, attempt(1, true, func(a *Attempt) {
				declaring(a)
				respond(a, response, policy.OldSave)
				a.Order.Retention = &nodev1.DesiredRetention{Prunable: []*apiv1.Checkpoint{old}}
			}))
			pass(10 * time.Minute)
			want := slices.Repeat([]string{"the save of step 1 is older than the 1 that the job keeps"}, findings)
			if got := w.findings(); !slices.Equal(got, want) || (len(w.removed) > 0) != (response == policy.Act) {
				t.Errorf("%v: reported %q, and removed %q", response, got, w.removed)
			}
		}
	})
}

// failingWorld finds a bad save, and then fails.
type failingWorld struct{ movingWorld }

func (*failingWorld) arrange(_ context.Context, _ store.Request, _ []*apiv1.Checkpoint, rules store.Rules) (
	[]*apiv1.Checkpoint, []*apiv1.Finding, error) {
	return nil, []*apiv1.Finding{{Kind: policy.BadSave, Message: rules.BadSave.String()}}, errors.New("no answer")
}

func TestABadSaveIsReportedAndAWarningStopsNoJob(t *testing.T) {
	for _, c := range []struct {
		response apiv1.Response
		want     string
	}{
		{policy.Act, "[RESPONSE_ACT]"}, {policy.Warn, "[RESPONSE_WARN]"},
		{policy.Off, "[]"},
	} {
		inTime(t, func(ctx context.Context, w *world) {
			k, a := w.keeper(), restartWith(tornSave(""))
			k.cfg.Files = &failingWorld{movingWorld{world: w}}
			respond(&a, c.response, policy.BadSave, policy.StalePointer)
			k.Tend(ctx, a)
			pass(time.Minute)
			_, isReady, err := k.Checked(a)
			if got := fmt.Sprint(w.findings()); got != c.want || !isReady || (err != nil) != (c.response == policy.Act) {
				t.Errorf("%+v: reported %s; ready %t, %v", c, got, isReady, err)
			}
		})
	}
}

func TestAnObservingJobIsSearchedAndSampledWithoutATouch(t *testing.T) {
	a := attempt(1, true, func(a *Attempt) {
		a.Directories = nil
		a.Order.Job.Spec.Recovery = &apiv1.RecoveryPolicy{Policy: &apiv1.Policy{Observes: true}}
	})
	if r, err := a.request(); err != nil || !r.KeepsTimes || !a.isSearched() || !a.racesNaN() {
		t.Errorf("searched %t, sampled early %t, with %+v, %v", a.isSearched(), a.racesNaN(), r, err)
	}
	if respond(&a, policy.Off, policy.NaNWeights); a.samplesWeights() {
		t.Error("weights are sampled although that is turned off")
	}
}

// pointingWorld has a stale pointer, and says in its finding what it was allowed to do, and with how many saves.
type pointingWorld struct{ movingWorld }

func (*pointingWorld) arrange(_ context.Context, _ store.Request, ledger []*apiv1.Checkpoint, rules store.Rules) (
	[]*apiv1.Checkpoint, []*apiv1.Finding, error) {
	return nil, []*apiv1.Finding{{Kind: policy.StalePointer, Message: fmt.Sprint(rules.BadSave, rules.StalePointer, len(ledger))}}, nil
}

func TestAStalePointerIsReportedButLeftAloneWhenATrainerEnds(t *testing.T) {
	for _, c := range []struct {
		level        uint32
		mayBeWriting bool
		want         string
	}{{14, false, "[RESPONSE_OFF RESPONSE_WARN 1]"}, {14, true, "[]"}, {13, false, "[]"}} {
		inTime(t, func(ctx context.Context, w *world) {
			w.save("/ckpt/step1", 1, complete, "1")
			k, a := w.keeper(), attempt(1, true, declaring)
			k.cfg.Files, a.Order.FeatureLevel = &pointingWorld{movingWorld{world: w}}, c.level
			k.Tend(ctx, a)
			k.ScanNow(ctx, a.Name, c.mayBeWriting)
			if got := fmt.Sprint(w.findings()); got != c.want {
				t.Errorf("%+v: reported %s", c, got)
			}
		})
	}
}
