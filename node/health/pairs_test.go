package health

import (
	"log/slog"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestAPairCheckFailsByHangingAndLeavesNoCondition(t *testing.T) {
	const passed, failed = apiv1.PairAnswer_RESULT_PASSED, apiv1.PairAnswer_RESULT_FAILED
	order := &nodev1.DesiredAttempt{NodeList: "n[1-9]", NodeIndex: 6, PairTest: &nodev1.DesiredPairTest{
		Nodes: []string{"n2", "n7"}, Rank: 1, MasterAddress: "first", MasterPort: 99,
	}}
	for _, c := range []struct {
		program, script string
		timeoutS        uint32
		result          apiv1.PairAnswer_Result
		words           string
	}{
		{"/bin/sh", "echo seconds=1", 0, passed, ""},
		{"/bin/sh", "echo $SLURM_JOB_NODELIST $SLURM_NODEID $MASTER_ADDR:$MASTER_PORT; exit 1", 0, failed, "n2,n7 1 first:99"},
		{"/bin/sh", `echo '{"severity": "failed", "reason": "wrong sum"}'`, 0, failed, "wrong sum"},
		{"/bin/sh", "kill $$", 0, failed, "terminated"},
		{"/bin/sh", "sleep 60", 1, failed, "longer than 1s"},
		{"/missing", "", 0, apiv1.PairAnswer_RESULT_UNKNOWN, "no such file"},
	} {
		checks := New(Config{Node: "n7", Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
		checks.Configure(&apiv1.Settings{HealthChecks: []*apiv1.HealthCheck{{
			Name: "pair", Command: []string{c.program, "-c", c.script}, TimeoutS: c.timeoutS,
			Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_IN_PAIRS},
		}}}, "test")
		got := checks.TestPair(t.Context(), order)
		if got.Result != c.result || !strings.Contains(got.Message, c.words) || len(checks.Conditions()) > 0 {
			t.Errorf("%s %q: %v, and the conditions %v", c.program, c.script, got, checks.Conditions())
		}
	}
}
