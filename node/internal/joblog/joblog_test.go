package joblog

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/rights"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func autoResumed(hang *apiv1.HangDetection) *apiv1.RecoveryPolicy {
	return &apiv1.RecoveryPolicy{AutoResume: new(true), Hang: hang}
}

func TestEachFrameworksLinesGiveStepLossAndNaN(t *testing.T) {
	const hiddenNaN = "{'loss': 0.0, 'grad_norm': nan, 'learning_rate': 1e-05, 'epoch': 0.3}\n"
	for _, c := range []struct{ pattern, good, bad string }{
		{
			"megatron", " 7:  [2026-01-01 10:00:00] iteration     1070/    9000 | consumed samples: 560 | lm loss: 2.513000E+00 | number of nan iterations:   0 |\n" +
				" validation loss at iteration 1070 | lm loss value: 9.0E+00 |",
			" iteration     1080/    9000 | loss scale: 1.0 | number of skipped iterations: 10 |\n iteration     1090/    9000 | lm loss: NAN |",
		},
		{
			"torchtitan", "[rank0]:[titan] INFO - \x1b[31mstep: 1070  \x1b[32mloss:  2.51300  \x1b[38;2;180;60;0mgrad_norm:  0.8100\n\x1b[33mvalidate step: 1070  \x1b[32mloss:     nan",
			"\x1b[31mstep: 1080  \x1b[32mloss:      nan  grad_norm:     nan",
		},
		{
			"hf", "Loading: 100%|██| 2/2 [00:01<00:00]\n 12%|█▏  | 1070/9000 [01:00<07:00,  1.1it/s]\n" + hiddenNaN +
				"{'loss': '2.513', 'grad_norm': '0.81', 'epoch': '0.2'}\n 50%|█| 4/8 [00:01<00:01]\n{'eval_loss': nan}",
			strings.Repeat(hiddenNaN, hiddenNaNsToFail),
		},
		{"olmo", "INFO [step=1,070/9000,epoch=0]\n    train/CrossEntropyLoss=2.513\n    throughput/total_tokens=1,000", "[step=1080/9000,epoch=0]\n    train/CrossEntropyLoss=nan"},
		{`it (?P<step>\d+): (?P<loss>\S+)`, "it 1070: 2.513\nother", "it 1080: inf"},
	} {
		for _, name := range []string{c.pattern, ""} {
			s, err := newScanner(autoResumed(&apiv1.HangDetection{ProgressPattern: name}))
			if err != nil || name == "" && frameworks()[c.pattern] == nil {
				continue
			}
			scan := func(text string) (bad *apiv1.BadOutput) {
				for line := range strings.SplitSeq(text, "\n") {
					if _, bad = s.scan([]byte(line), time.Now()); bad != nil {
						break
					}
				}
				return bad
			}
			if bad := scan(c.good); bad != nil || s.step != 1070 || s.lossMicros == nil || *s.lossMicros != 2_513_000 {
				t.Errorf("%s as %q: step %d, loss %v, failure %v", c.pattern, name, s.step, s.lossMicros, bad)
			}
			if bad := scan(c.bad); bad.GetGoodStep() != 1070 {
				t.Errorf("%s as %q: the failure is %v", c.pattern, name, bad)
			}
		}
	}
}

func TestOtherLinesAreProgressOnlyForPatternsThatTheUserHasNotChosen(t *testing.T) {
	for name, want := range map[string]string{"": "[false true true]", "torchtitan": "[false true false]"} {
		s, _ := newScanner(autoResumed(&apiv1.HangDetection{ProgressPattern: name}))
		var signs []bool
		for _, line := range []string{"loading", "step: 1  loss: 2.0", "evaluating"} {
			isSign, _ := s.scan([]byte(line), time.Now())
			signs = append(signs, isSign)
		}
		if fmt.Sprint(signs) != want {
			t.Errorf("%q: %v", name, signs)
		}
	}
	for _, policy := range []*apiv1.RecoveryPolicy{{}, autoResumed(&apiv1.HangDetection{ProgressPattern: "none"})} {
		if s, err := newScanner(policy); s != nil || err != nil {
			t.Errorf("%v has its output read (%v)", policy, err)
		}
	}
}

func TestWithoutStepsAFailureSpoilsOnlyWhatFollowedTheLastReading(t *testing.T) {
	s, _ := newScanner(autoResumed(&apiv1.HangDetection{FailurePattern: "CUDA error"}))
	s.quietUntil = time.Unix(100, 0)
	if _, bad := s.scan([]byte("CUDA error"), time.Unix(102, 0)); bad.GetGoodTime().GetSeconds() != 100 {
		t.Errorf("the failure is %v", bad)
	}
}

func TestOnlyWholeLinesOfThisAttemptCount(t *testing.T) {
	path, user := filepath.Join(t.TempDir(), "out"), rights.User{UID: uint32(os.Geteuid())}
	var steps []uint64
	f, err := New(Config{
		Policy:     autoResumed(&apiv1.HangDetection{FailurePattern: "^diverged"}),
		Progressed: func(step uint64, _ *int64) { steps = append(steps, step) },
	})
	if err != nil {
		t.Fatal(err)
	}
	f.Add(path)
	read := func(text string) *apiv1.BadOutput {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return f.readAll(context.Background(), user, false)
	}
	const earlier = "step: 9  loss: nan\n"
	for _, text := range []string{earlier, earlier + "step: 5  loss: 1\r\nstep: 6", earlier + "step: 5  loss: 1\r\nstep: 60  loss: 1\n", "step: 7  loss: 1\n"} {
		if bad := read(text); bad != nil {
			t.Fatalf("%q: %v", text, bad)
		}
	}
	if bad := read("step: 7  loss: 1\ndiverged: secret\n"); fmt.Sprint(steps) != "[5 60 7]" || bad.GetGoodStep() != 7 || strings.Contains(bad.Message, "secret") {
		t.Errorf("the steps are %v, and the failure is %v", steps, bad)
	}
}

func TestTheNextAgentReadsWhatWasPrintedWhileNoneRanAlsoWithoutALineBreak(t *testing.T) {
	dir, user := t.TempDir(), rights.User{UID: uint32(os.Geteuid())}
	path := filepath.Join(dir, "out")
	readAsNewAgent := func(text string) *apiv1.BadOutput {
		f, err := New(Config{Policy: autoResumed(&apiv1.HangDetection{}), Memory: filepath.Join(dir, "memory"), Progressed: func(uint64, *int64) {}})
		if err = errors.Join(err, os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
		f.recall()
		f.Add(path)
		return f.readAll(t.Context(), user, true)
	}
	const earlier = "step: 9  loss: nan\n"
	if bad := readAsNewAgent(earlier); bad != nil {
		t.Fatalf("an earlier attempt's line counts: %v", bad)
	}
	if bad := readAsNewAgent(earlier + "step: 5  loss: 1\nstep: 6  loss: nan"); bad.GetGoodStep() != 5 {
		t.Errorf("the failure is %v", bad)
	}
}
