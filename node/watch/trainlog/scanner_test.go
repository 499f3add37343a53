package trainlog

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

// In a line's template, @ stands for the step and $ for the loss.
const (
	megatron   = " 7:  [2026-01-01 10:00:00] iteration     @/    9000 | consumed samples: 560 | lm loss: $ | loss scale: 1.0 |"
	lossless   = " iteration @/ 9000 | loss scale: $ | number of skipped iterations: 1 | number of nan iterations: 0 |"
	torchtitan = "[rank0]:[titan] INFO - \x1b[31mstep: @  \x1b[32mloss:  $  \x1b[38;2;180;60;0mgrad_norm:  0.8100"
	trainer    = " 12%|█▏  | @/9000 [01:00<07:00,  1.1it/s]\n{'loss': '$', 'grad_norm': '0.81', 'epoch': '0.2'}"
	hidden     = " 12%|█▏  | @/9000 [01:00<07:00]\n{'loss': 0.0, 'grad_norm': nan, $'epoch': 0.3}"
	olmo       = "INFO [step=@/9000,epoch=2]\n    train/ZLoss=0.1\n    train/CrossEntropyLoss=$\n    throughput/total_tokens=1,000"
	nanoGPT    = "iter @: loss $, time 400.12ms, mfu 31.00%"
	verl       = "step:@ - actor/kl_loss:0.01 - actor/pg_loss:$"
	lightning  = "Epoch 3:  3%|▎  | @/900 [00:10<05:00, 2.9it/s, v_num=1, train_loss=$]"
)

// examples has, for each format, whether its counter is shown, can be compared with checkpoints, and may fail a job.
var examples = map[string]string{
	megatron:   "shown global fails",
	torchtitan: "shown global fails",
	trainer:    "shown global fails",
	olmo:       "shown global fails",
	nanoGPT:    "shown global fails",
	lightning:  "fails",

	" samples/sec: 4.1 | iteration @/ 900 | lm_loss: $ |":                                          "shown global fails",
	"Training epoch 3, iteration 5/99 | lr: 1e-4 | global_step: @ | reduced_train_loss: $":         "shown global fails",
	"completed step: @, seconds: 1.2, TFLOP/s/device: 9.1, total_weights: 64, loss: $":             "shown global fails",
	"[batch=@/900]:\n\t Train time/epoch: 2\n\t Train time/batch: 7\n\t Train loss/train/total: $": "shown global fails",
	"01/02 10:00:00 [INFO|DP=0]: iteration: @ / 900 | consumed_tokens: 4.1M | lm_loss: $":          "shown global fails",
	"INFO | train_inner | epoch 004:  7 / 487 loss=$, num_updates=@, loss_scale=128":               "shown global fails",
	"(Runner pid=1) step:@ - actor/pg_loss:np.float64($) - timing_s/step:9":                        "shown global fails",
	`{"train/loss": $, "val_loss": NaN, "step": @}`:                                                "shown global fails",
	"step @ of 900, loss is tensor($), aux_loss nan, best loss inf":                                "shown global fails",
	"Step  Training Loss  Validation Loss\n@  $  nan":                                              "shown global fails",
	"iter 7 step @ | loss train: $, val: n/a":                                                      "shown global fails",
	"Epoch 2 | iter 400 step @ | loss train: $, val: n/a | iter time: 300 ms (step)":               "shown global fails",
	"step,lr,loss\n@,1e-4,$": "shown global fails",

	"Progress on:train @.0it/1.20kit rate:1.2s/it remaining:10:00 postfix:loss=$":     "shown fails",
	"Steps:  5%|▌ | @/900 [00:10<05:00, 2.9it/s, lr=1e-5, step_loss=$]":               "shown fails",
	"|    iterations  | @ |\n|    loss  | $ |":                                        "shown fails",
	`:::MLLOG {"value": {"reduced_train_loss": $}, "metadata": {"samples_count": @}}`: "fails",
	"[2,  @] loss: $":      "shown fails",
	"Epoch @/900, Loss: $": "fails",

	"Epoch 4/9\n@/900 [==>....] - ETA: 7:56 - loss: $ - accuracy: 0.6": "",
	"Epoch: [4][ @/900]\tTime 0.3 (0.4)\tLoss $ (2.6)":                 "",
	"01/02 10:00:00 - INFO - Epoch(train)  [4][@/900]  loss: $":        "",
	"Starting epoch 4\nstep @ loss $":                                  "",
}

func steps(template string, from, to int, loss string) string {
	var text strings.Builder
	for step := from; step <= to; step++ {
		text.WriteString(strings.NewReplacer("@", strconv.Itoa(step), "$", loss).Replace(template) + "\n")
	}
	return text.String()
}

func newScanner(t testing.TB, progress string) *Scanner {
	patterns, err := Compile(progress, "")
	if err != nil {
		t.Fatal(err)
	}
	return NewScanner(patterns)
}

func scan(s *Scanner, text string) Summary {
	for line := range strings.SplitSeq(text, "\n") {
		s.Scan(StripColours([]byte(line)), time.Unix(1, 0))
	}
	return s.Summarize()
}

func TestEachFormatGivesProgressLossAndDivergence(t *testing.T) {
	for template, want := range examples {
		var shown, global uint64
		firstSteps := "[]"
		if strings.Contains(want, "shown") {
			shown = 70
		}
		if strings.Contains(want, "global") {
			global, firstSteps = 70, "[68 69]"
		}
		s := newScanner(t, "auto")
		got := scan(s, steps(template, 68, 70, "2.513"))
		if !got.HasStepped || got.Step != shown || got.Loss == nil || *got.Loss != 2.513 || got.Warning != "" || got.Failure != nil {
			t.Errorf("%q: %+v", template, got)
		}
		if got.FiniteStep != global || fmt.Sprint(s.FirstSteps()) != firstSteps {
			t.Errorf("%q: finite at %d, and begun with %v", template, got.FiniteStep, s.FirstSteps())
		}
		got = scan(s, steps(template, 71, 100, "nan"))
		hasFailed := got.Failure != nil && got.Failure.Good == Good{global, time.Unix(1, 0)}
		if hasFailed != strings.Contains(want, "fails") || !hasFailed && got.Warning == "" {
			t.Errorf("%q with NaN: failure %+v, warning %q", template, got.Failure, got.Warning)
		}
	}
}

func TestOtherOutputIsNeitherProgressNorFailure(t *testing.T) {
	for _, template := range []string{
		"GET /metrics 200 request @",
		"monitor: iteration @, 0% packet loss, time 3ms",
		"round @: packet loss $",
		"Processed prompts:  10%|#  | @/640 [00:01<00:09]",
		" 10%|#  | @/640 [00:01<00:09]",
		"Validation:  10%|#  | @/640 [00:01<00:09, loss=$]",
		"validate step: @  loss: $",
		" validation loss at iteration @ | lm loss value: $ | lm loss PPL: $ |",
		"{'eval_loss': $, 'epoch': @}",
		`{"step": @, "loss": $, "split": "val"}`,
		"eval_step @ loss $",
		"step @: best loss $, loss scale $",
		"max_steps=@, loss_weight=$, target_loss=$",
		"Saving step @",
	} {
		for _, training := range []string{"", steps(trainer, 1, 3, "2.5"), steps(nanoGPT, 1, 3, "2.5")} {
			s := newScanner(t, "auto")
			scan(s, training)
			got := scan(s, steps(template, 10, 20, "1.5")+steps(template, 21, 60, "nan"))
			if got.HasStepped || got.Failure != nil || got.Warning != "" {
				t.Errorf("%q after %q: %+v", template, training, got)
			}
		}
	}
}

func TestOnlyASureDivergenceFails(t *testing.T) {
	var adapting string
	for i := range 30 {
		adapting += steps(lossless, 10+i, 10+i, strconv.Itoa(1<<(32-i)))
	}
	for name, c := range map[string]struct{ template, after, want string }{
		"a loss that vanishes":       {megatron, steps(lossless, 10, 40, "1.0"), "fails after 9"},
		"a few lines without a loss": {megatron, steps(lossless, 10, 20, "1.0"), "warns"},
		"a loss scale that adapts":   {megatron, adapting, ""},
		"NaN printed as 0":           {trainer, steps(hidden, 10, 12, ""), "fails after 9"},
		"NaN under ZeRO-3":           {trainer, steps("{'loss': '0', 'grad_norm': '1.414', 'epoch': '0.@'}", 10, 12, ""), "fails after 9"},
		"that norm by chance":        {trainer, steps("{'loss': '0.7', 'grad_norm': '1.414', 'epoch': '0.@'}", 10, 40, ""), ""},
		"two overflows":              {trainer, steps(hidden, 10, 11, ""), ""},
		"a loss of 0 with a reward":  {trainer, steps(hidden, 10, 14, "'reward': 1.4, "), ""},
		"a loss of 0 without a norm": {trainer, steps("{'loss': $}", 10, 40, "0.0"), "warns"},
		"a loss that converges to 0": {trainer, steps(trainer, 10, 10, "0.0001") + steps(trainer, 11, 40, "0.0"), ""},
		"one bad batch":              {nanoGPT, steps(nanoGPT, 10, 10, "nan") + steps(nanoGPT, 11, 12, "2"), "warns"},
		"one bad batch on all ranks": {nanoGPT, strings.Repeat(steps(nanoGPT, 10, 10, "nan"), 8), "warns"},
		"a NaN that heals":           {torchtitan, steps(torchtitan, 10, 10, "nan") + steps(torchtitan, 11, 11, "2"), "warns"},
		"skipped batches":            {nanoGPT, steps(nanoGPT+", skipping", 10, 30, "nan"), "warns"},
		"a spoilt mean":              {nanoGPT, steps("iter @ avg loss $", 10, 90, "nan"), "warns"},
		"a term on its own line":     {nanoGPT, steps("iter @ router loss $", 10, 90, "nan"), ""},
		"one of several terms":       {verl, steps(verl, 10, 40, "nan"), "warns"},
		"a term without samples":     {verl, steps(verl, 10, 14, "nan"), ""},
		"a term that is not used":    {"", steps(verl, 1, 40, "nan"), ""},
		"a NaN in the first step":    {"", steps(torchtitan, 1, 1, "nan") + steps(torchtitan, 2, 2, "2"), ""},
		"another loop":               {nanoGPT, steps("batch @ loss $", 1, 90, "nan"), "warns"},
		"only a metric so far":       {"iter @ mse $", steps(nanoGPT, 10, 90, "nan"), "warns"},
		"no loss yet":                {"", steps(nanoGPT, 1, 90, "nan"), "warns"},
		"a second training":          {torchtitan, steps(torchtitan, 1, 3, "2") + steps(torchtitan, 4, 4, "nan"), "fails after 0"},
		"an earlier pipeline stage":  {torchtitan, steps(torchtitan, 10, 10, "-1.0") + steps(torchtitan, 10, 10, "nan"), "fails after 9"},
		"an evaluation's bar":        {trainer, " 1%|#| 10/9000 [\n 50%|#| 32/64 [\n{'loss': 0.4}\n{'loss': nan}", "fails after 10"},
	} {
		s := newScanner(t, "auto")
		summary, got := scan(s, steps(c.template, 1, 9, "2.1")+c.after), ""
		if failure := cmp.Or(summary.Failure, s.UnhealedNaN()); failure != nil {
			got = fmt.Sprint("fails after ", failure.Good.Step)
		} else if summary.Warning != "" {
			got = "warns"
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestARepeatedEndOfALogIsNoProgressButASecondTrainingIs(t *testing.T) {
	for _, template := range []string{nanoGPT, torchtitan, lightning, trainer} {
		s := newScanner(t, "auto")
		scan(s, steps(template, 1, 50, "2.5"))
		if scan(s, steps(template, 46, 50, "2.5")).HasStepped {
			t.Errorf("%q: old lines count", template)
		}
		if !scan(s, steps(template, 1, 2, "2.5")).HasStepped {
			t.Errorf("%q: the second training does not count", template)
		}
	}
}

func TestSomeStepsNeedNoLoss(t *testing.T) {
	for _, text := range []string{
		steps("step:@/900 train_time:9ms step_avg:nanms", 6, 7, ""),
		steps("Epoch 0:  3%|▎  | @/900 [00:10<05:00, 2.9it/s, v_num=1]", 6, 7, ""),
		steps(trainer, 1, 1, "2.5") + " 1%|#| 7/9000 [",
	} {
		if got := scan(newScanner(t, "auto"), text); !got.HasStepped || got.Step != 7 {
			t.Errorf("%q: %+v", text, got)
		}
	}
}

func TestAChosenPatternMatchesOnlyItsLinesAndFailsAtTheSecondNaN(t *testing.T) {
	for pattern, template := range map[string]string{
		"megatron": megatron, "torchtitan": torchtitan, "hf": trainer, "olmo": olmo,
		`at (?P<step>\d+): (?P<loss>\S+)`: "at @: $",
	} {
		s := newScanner(t, pattern)
		if got := scan(s, steps(template, 70, 70, "2.5")); !got.HasStepped || got.Step != 70 {
			t.Errorf("%s: %+v", pattern, got)
		}
		if got := scan(s, steps(nanoGPT, 80, 99, "nan")); got.HasStepped || got.Failure != nil {
			t.Errorf("%s matches another format: %+v", pattern, got)
		}
		if got := scan(s, steps(template, 71, 71, "inf")); got.Failure != nil || got.Warning == "" {
			t.Errorf("%s: after one NaN: %+v", pattern, got)
		}
		if got := scan(s, steps(template, 72, 72, "inf")).Failure; got == nil || got.Good.Step != 70 {
			t.Errorf("%s: the failure is %+v", pattern, got)
		}
	}
}

func TestAnOwnPatternNeedsNoStepAndLetsSkippedStepsPass(t *testing.T) {
	for template, wantsFailure := range map[string]bool{"loss $": true, "loss $ skipping": false} {
		s := newScanner(t, `loss (?P<loss>\S+)`)
		got := scan(s, steps("loss $", 1, 1, "2.5")+steps(template, 2, 3, "nan"))
		if hasFailed := cmp.Or(got.Failure, s.UnhealedNaN()) != nil; hasFailed != wantsFailure || hasFailed && got.Failure == nil {
			t.Errorf("%q: %+v", template, got)
		}
	}
}

func TestAFiniteLossSpeaksForNoStepThatMayHaveDiverged(t *testing.T) {
	const megatron, trainer = " iteration 9/ 900 | lm loss: 2.1E+00 |\n", " 1%|#| 10/900 [\n{'loss': 0.4}\n 2%|#| 20/900 [\n"
	for output, want := range map[string]uint64{
		megatron + " iteration 300/ 900 | loss scale: 1.0 | number of nan iterations: 0 |": 9,
		megatron + " iteration 10/ 900 | lm loss: 2.0E+00 | number of nan iterations: 0 |": 10,
		trainer + "{'loss': 0.3}":                       11,
		trainer + "{'loss': 0.0}":                       10,
		trainer + "{'loss': '0.2', 'grad_norm': 'nan'}": 10,
	} {
		if got := scan(newScanner(t, "auto"), output).FiniteStep; got != want {
			t.Errorf("step %d, want %d, after:\n%s", got, want, output)
		}
	}
}

func FuzzScanner(f *testing.F) {
	for template := range examples {
		f.Add(steps(template, 1, 2, "2.5") + steps(template, 3, 3, "nan"))
	}
	f.Fuzz(func(t *testing.T, text string) {
		s := newScanner(t, "auto")
		got := scan(s, text)
		if got.Loss != nil && !isFinite(*got.Loss) || len(s.FirstSteps()) > 2 {
			t.Errorf("%+v, begun with %v", got, s.FirstSteps())
		}
		if got.Failure != nil && !strings.Contains(strings.ToLower(string(StripColours([]byte(text)))), "loss") {
			t.Errorf("a failure without a loss: %+v", got.Failure)
		}
		if again := s.Summarize(); again.HasStepped || again.Failure != nil {
			t.Errorf("reported twice: %+v", again)
		}
	})
}

func TestTheFirstLineOfAKnownFormatCounts(t *testing.T) {
	for text, want := range map[string]uint64{
		steps(nanoGPT, 10, 10, "2.1"):                           10,
		"epoch 003: 210 / 900 loss=4.12, num_updates=2000":      2000,
		" 30% 90/300 [30:00<1:10:00, 20.00s/it]\n{'loss': 0.4}": 90,
		"disk 30% 90/300 GB\n{'loss': 0.4}":                     0,
	} {
		if got := scan(newScanner(t, "auto"), text); !got.HasStepped || got.Step != want {
			t.Errorf("%q: %+v", text, got)
		}
	}
}

func TestTheJobChoosesHowManyNaNLinesFail(t *testing.T) {
	for _, template := range []string{torchtitan, nanoGPT, trainer} {
		for _, limit := range []int{1, 40} {
			s := newScanner(t, "auto")
			s.NaNLines = limit
			early := scan(s, steps(template, 1, 9, "2.5")+steps(template, 10, 8+limit, "nan"))
			if early.Failure != nil || s.UnhealedNaN() != nil || scan(s, steps(template, 90, 90, "nan")).Failure == nil {
				t.Errorf("%q does not fail at line %d", template, limit)
			}
		}
	}
}
