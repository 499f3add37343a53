package doctor

import "testing"

func TestALogindThatRemovesSharedMemoryGivesAWarning(t *testing.T) {
	for script, want := range map[string]string{
		"echo b true":  "warning RemoveIPC=yes",
		"echo b false": "ok shared memory",
		"exit 1":       "skipped cannot ask",
	} {
		expect(t, func(c *check) string { return checkRemoveIPC(t.Context(), c, writeProgram(t, script)) }, want)
	}
}
