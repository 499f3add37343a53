package joblog

import (
	"strings"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAFiniteLossSpeaksForNoStepThatMayHaveDiverged(t *testing.T) {
	const megatron, trainer = " iteration 9/ 900 | lm loss: 2.1E+00 |\n", " 1%|#| 10/900 [\n{'loss': 0.4}\n 2%|#| 20/900 [\n"
	for output, want := range map[string]uint64{
		megatron + " iteration 300/ 900 | loss scale: 1.0 | number of nan iterations: 0 |": 9,
		megatron + " iteration 10/ 900 | lm loss: 2.0E+00 | number of nan iterations: 0 |": 10,
		trainer + "{'loss': 0.3}":                       11,
		trainer + "{'loss': 0.0}":                       10,
		trainer + "{'loss': '0.2', 'grad_norm': 'nan'}": 10,
	} {
		s, _ := newScanner(&apiv1.RecoveryPolicy{AutoResume: new(true)})
		var got uint64
		s.losses.report = func(loss *apiv1.FiniteLoss) { got = loss.Step }
		for line := range strings.Lines(output) {
			s.scan([]byte(line), time.Now())
		}
		if got != want {
			t.Errorf("step %d, want %d, after:\n%s", got, want, output)
		}
	}
}
