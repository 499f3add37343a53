package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/run"
)

// A loss of power leaves files that were never synced empty.
func TestAStartedStepWithoutARecordIsRemovedOnlyAfterAReboot(t *testing.T) {
	for boot, wantKept := range map[string]bool{"boot-1": true, "boot-2": false} {
		f, j, dir := newFake(t), new(journalist), filepath.Join(t.TempDir(), "agent")
		step := filepath.Join(agentdir.StepsDir(dir), "7.1.0")
		if err := os.MkdirAll(step, 0o711); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{agentdir.RecordFile, run.StartedFile} {
			if err := os.WriteFile(filepath.Join(step, name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if _, _, err := agentdir.LoadInstance(filepath.Join(dir, "instance"), "boot-1"); err != nil {
			t.Fatal(err)
		}
		f.begin(dir, func(cfg *Config) { j.log(cfg); cfg.BootID = boot })
		f.eventually("it joined", func() bool { return len(f.syncs) > 0 })
		_, err := os.Stat(step)
		if isKept, isLogged := err == nil, len(j.lines("record cannot be read")) > 0; isKept != wantKept || isLogged != wantKept {
			t.Errorf("in %s the directory is kept: %v, and logged: %v", boot, isKept, isLogged)
		}
	}
}
