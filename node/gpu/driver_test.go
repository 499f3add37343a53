package gpu

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestAnUpgradedDriverFailsTheGPUsWhileTheWatchingProbeStillReadsThem(t *testing.T) {
	m := Open(Config{Program: filepath.Join(t.TempDir(), "probe"), Log: slog.New(slog.DiscardHandler)})
	m.take(&nodev1.GpuEvent{What: &nodev1.GpuEvent_Inventory{Inventory: machineOf(8)}}, noon)
	for _, step := range []struct {
		newProbe string
		want     Verdict
	}{
		{"garbage", OK},
		{`{"unknown": {"code": "GPU_UNKNOWN_CODE_VERSION_MISMATCH"}}`, Failed},
		{"garbage", Failed},
		{"{}", OK},
	} {
		if err := os.WriteFile(m.cfg.Program, []byte("#!/bin/sh\necho '"+step.newProbe+"'"), 0o755); err != nil {
			t.Fatal(err)
		}
		_, err := m.Processes(t.Context())
		m.take(&nodev1.GpuEvent{What: &nodev1.GpuEvent_Health{Health: wellness(8)}}, noon)
		if got := VerdictOn(m.Health(), 7); got != step.want {
			t.Errorf("after %s (%v) the GPU is %v, want %v", step.newProbe, err, got, step.want)
		}
	}
	m.unknown(&nodev1.GpuUnknown{Code: nodev1.GpuUnknownCode_GPU_UNKNOWN_CODE_NO_DRIVER})
	m.unknown(&nodev1.GpuUnknown{Code: nodev1.GpuUnknownCode_GPU_UNKNOWN_CODE_TIMEOUT})
	if VerdictOn(m.Health(), 7) != Failed {
		t.Error("a silent probe has cleared the failure of the driver")
	}
}
