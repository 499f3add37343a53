package trainlog

import (
	"fmt"
	"testing"
)

func stepsAt(template string, counts ...int) (text string) {
	for _, count := range counts {
		text += steps(template, count, count, "2.5")
	}
	return text
}

func TestOnlyATrainingThatIsSurelyUnfinishedLooksShort(t *testing.T) {
	const plain, bar = "step @/100 loss $", "Steps:  5%|▌ | @/100 [00:10<05:00, 2.9it/s, step_loss=$]"
	const summary = "{'train_runtime': 9.1, 'train_loss': 2.5, 'epoch': 1.0}\n"
	for name, c := range map[string]struct{ output, want string }{
		"Megatron-LM":                {stepsAt(megatron, 10, 20, 30), "30/9000"},
		"one line":                   {stepsAt(megatron, 10), "10/9000"},
		"OLMo":                       {stepsAt(olmo, 10, 20, 30), "30/9000"},
		"a plain loop":               {stepsAt(plain, 10, 20, 30) + "epoch 1 loss 2.5", "30/100"},
		"Trainer":                    {stepsAt(trainer, 10, 20) + " 1%|#| 25/9000 [\n" + summary, "25/9000"},
		"a bar of steps":             {stepsAt(bar, 1, 2, 3), "3/100"},
		"a second training":          {stepsAt(megatron, 8998, 8999, 9000) + stepsAt(plain, 1, 2, 3), "3/100"},
		"counting from 0":            {stepsAt(plain, 97, 98, 99), "100/100"},
		"an interval":                {stepsAt(plain, 30, 60, 90), "100/100"},
		"only the first step":        {stepsAt(plain, 1), "none"},
		"a first step and one more":  {stepsAt(plain, 61, 64), "100/100"},
		"an interval that grows":     {stepsAt(plain, 1, 2, 3, 51), "100/100"},
		"Trainer after its last log": {stepsAt(trainer, 10, 20) + "100%|#| 9000/9000 [\n" + summary, "9000/9000"},
		"no total":                   {stepsAt(nanoGPT, 1, 2, 3), "none"},
		"a later one without":        {stepsAt(plain, 10, 20, 30) + stepsAt(nanoGPT, 1, 2, 3), "none"},
		"a bar within an epoch":      {stepsAt(lightning, 1, 2, 3), "none"},
		"steps within an epoch":      {stepsAt("epoch 2 "+plain, 1, 2, 3), "none"},
		"an epoch on its own line":   {"epoch 2\n" + stepsAt(" 1%|#| @/100 [\nloss $", 1, 2, 3), "none"},
		"a loop that begins anew":    {stepsAt(plain, 98, 99, 100, 1, 2, 3), "none"},
		"an evaluation":              {stepsAt("Validation: 1%|#| @/100 [00:01, loss=$]", 1, 2, 3), "none"},
		"batches":                    {stepsAt("batch @/100 loss $", 1, 2, 3), "none"},
		"a loss beside an evaluation's bar": {
			stepsAt(trainer, 10) + " 5%|#| 5/64 [\n{'loss': 0.4}\n 9%|#| 6/64 [\n100%|#| 9000/9000 [", "none",
		},
	} {
		s, got := newScanner(t, "auto"), "none"
		scan(s, c.output)
		if extent, hasTrained := s.TakeExtent(); hasTrained && extent.Total > 0 {
			got = fmt.Sprint(extent.Step, "/", extent.Total)
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestAnOwnPatternMayStateTheTotal(t *testing.T) {
	s := newScanner(t, `at (?P<step>\d+) from (?P<total>\d+)`)
	scan(s, stepsAt("at @ from 70", 1, 2, 3))
	if got, _ := s.TakeExtent(); got != (Extent{Step: 3, Total: 70, Logged: 3}) {
		t.Errorf("%+v", got)
	}
}

func TestAHeartbeatsTotalDoesNotOutliveItsTraining(t *testing.T) {
	s := NewScanner(Patterns{})
	for _, c := range []struct{ total, last, wantTotal uint64 }{{100, 30, 100}, {50, 20, 50}, {0, 10, 0}} {
		s.Hear(Beat{Total: c.total})
		for step := range c.last {
			s.Hear(Beat{Step: step + 1})
		}
		if got, hasTrained := s.TakeExtent(); !hasTrained || got.Total != c.wantTotal {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

func TestTheEndOfATrainingHasItsLastLineAndItsFinalNaNs(t *testing.T) {
	for name, c := range map[string]struct {
		output string
		want   Extent
	}{
		"the interval hides the rest": {stepsAt("step @/100 loss $", 70, 80, 90), Extent{Step: 100, Total: 100, Logged: 90}},
		"no total":                    {stepsAt("step @ loss $", 1, 2, 3), Extent{Step: 3, Logged: 3}},
		"a second training":           {steps("step @ loss $", 1, 40, "2.5") + steps("step @ loss $", 1, 30, "2.5"), Extent{Logged: 30}},
		"it ends in NaN": {
			steps("step @/6 loss $", 1, 3, "2.5") + steps("step @/6 loss $", 4, 6, "nan"), Extent{Step: 6, Total: 6, Logged: 6, NaNLines: 3},
		},
		"it has healed": {
			steps("step @/6 loss $", 1, 3, "2.5") + steps("step @/6 loss $", 4, 4, "nan") + steps("step @/6 loss $", 5, 6, "2.5"),
			Extent{Step: 6, Total: 6, Logged: 6},
		},
	} {
		s := newScanner(t, "auto")
		scan(s, c.output)
		if got, _ := s.TakeExtent(); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
