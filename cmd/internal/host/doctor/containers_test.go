package doctor

import (
	"os"
	"path/filepath"
	"testing"
)

// writeProgram returns the path of a shell script.
func writeProgram(t *testing.T, script string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "program")
	must(t, os.WriteFile(path, []byte("#!/bin/sh\n"+script), 0o755))
	return path
}

func TestOnlyARuntimeThatUsersCannotUseGivesAWarning(t *testing.T) {
	for script, want := range map[string]string{
		"echo containers run with crun":                     "ok run with crun",
		"echo no container jobs: crun is not installed":     "ok not installed",
		"echo no container jobs: denied; echo remedy: load": "warning denied",
	} {
		expect(t, func(c *check) string { return checkContainers(t.Context(), c, writeProgram(t, script), "agent.yaml") }, want)
	}
}
