//go:build planted

package fsm

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// The bugs are in e2e/controllers/chaos/planted/switches_test.go.
func TestBugsInJudgingASilenceFailTheirTests(t *testing.T) {
	const killed, missed = "a sound job is killed", "a hang is not found in time"
	for bug, c := range map[string]struct{ test, failure string }{
		"one signal":     {"NoSoundJobIsKilled/an_evaluation", killed},
		"last node only": {"NoSoundJobIsKilled/an_unreadable", killed},
		"never finished": {"NoSoundJobIsKilled/an_idle_script", killed},
		"no rhythm":      {"NoSoundJobIsKilled/tenfold", killed},
		"no excuse":      {"NoSoundJobIsKilled/controllers", killed},
		"no obstacle":    {"NoSoundJobIsKilled/storage", killed},
		"no saves":       {"ShownWithinTwoMinutes/only_saves", missed},
		"longest pause":  {"ShownWithinTwoMinutes/long_evaluation", missed},
		"no memory":      {"HangsBeforeItsFirstStep", missed},
		"no growth":      {"WrongVerdict/training", "a wrong verdict repeats"},
	} {
		test := exec.Command(os.Args[0], "-test.run", c.test)
		test.Env = append(os.Environ(), "PLANTED_SILENCE="+bug)
		if output, err := test.CombinedOutput(); err == nil || !strings.Contains(string(output), c.failure) {
			t.Errorf("with the bug %q, %s says (%v):\n%s", bug, c.test, err, output)
		}
	}
}
