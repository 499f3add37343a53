package health

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestTheFilesOfAPatternRunInReverseOrderUntilOneFails(t *testing.T) {
	dir := t.TempDir()
	for name, end := range map[string]string{"1-never": "", "2 fails; true": "exit 3", "3-first": "", ".hidden": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\nbasename \"$0\"\n"+end), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for pattern, want := range map[string]struct {
		output string
		code   int
	}{"*": {"3-first\n2 fails; true\n", 3}, "*[tn]": {"3-first\n", 0}, "missing/*": {"", -1}} {
		argv := commandFor(filepath.Join(dir, pattern))
		command := exec.Command(argv[0], argv[1:]...)
		output, _ := command.Output()
		if code := command.ProcessState.ExitCode(); string(output) != want.output || code != want.code {
			t.Errorf("%s prints %q and ends with %d, want %+v", pattern, output, code, want)
		}
	}
}
