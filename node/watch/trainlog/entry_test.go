package trainlog

import "testing"

func TestALossNamedAfterItsFunctionIsProgressAndOnlyWarns(t *testing.T) {
	for _, template := range []string{"step @/900; xent: $; lr: 0.1", "Batch [@] Train-MSE=$", "iter @ ce $ val_ce 9.0"} {
		s := newScanner(t, "auto")
		if got := scan(s, steps(template, 1, 9, "2.5")); !got.HasStepped || got.Step != 9 || got.Loss == nil || *got.Loss != 2.5 {
			t.Errorf("%q: %+v", template, got)
		}
		if got := scan(s, steps(template, 10, 90, "nan")); got.Warning == "" || got.Failure != nil {
			t.Errorf("%q with NaN: %+v", template, got)
		}
	}
}

func TestAMetricIsNoLoss(t *testing.T) {
	for template, training := range map[string]string{
		"step @ val_mse $":             "",
		"ecc check, iteration @: ce 0": "",
		"batch @ ppl $":                steps(nanoGPT, 1, 3, "2.5"),
	} {
		s := newScanner(t, "auto")
		scan(s, training)
		got := scan(s, steps(template, 4, 9, "2.5")+steps(template, 10, 90, "nan"))
		if got.HasStepped || got.Warning != "" || got.Failure != nil {
			t.Errorf("%q: %+v", template, got)
		}
	}
}
