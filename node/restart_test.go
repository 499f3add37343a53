package node

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestTheLastScanRunsDuringTheFailureChecksButNotDuringAnEpilog(t *testing.T) {
	for epilog, want := range map[string]string{"": "check scan Forgotten", "/bin/true": "scan check Forgotten"} {
		f, work := newFake(t), t.TempDir()
		events := &timeline{t: t, path: filepath.Join(work, "events")}
		f.epilog, f.checks = epilog, []*apiv1.HealthCheck{{
			Name: "fabric", Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_ON_FAILURE},
			Command: []string{"/bin/sh", "-c", `echo check >>$0; until tail -2 $0 | grep -q scan; do sleep 0.01; done`, events.path},
		}}
		a := f.begin(filepath.Join(work, "agent"), func(c *Config) { c.Checkpoints = events }).a
		awaitEvent := func(event string) {
			waitFor(t, func() bool {
				text, _ := os.ReadFile(events.path) // It is missing at first.
				return strings.Contains(string(text), event)
			})
		}
		// Without an epilog, the scan and the check each wait for the other.
		gate := hook.Hook{Forgotten: func(hook.Attempt) { events.add("Forgotten") }}
		gate.BeforeCleanup = func(context.Context, hook.Attempt) { events.add("cleanup") }
		if epilog == "" {
			gate.AfterCleanup = func(context.Context, hook.Attempt) { awaitEvent("check") }
		}
		a.mu.Lock()
		a.hooks = slices.Insert(a.hooks, 0, gate)
		a.mu.Unlock()
		f.batch(3, work, "#!/bin/sh\nexit 1\n", func(d *nodev1.DesiredAttempt) {
			d.WantsEvidence = true
			d.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/ckpt"}, ScanIntervalS: 3600}
		})
		f.through(3, environ.BatchStep)
		f.want(3, ended)
		awaitEvent("Forgotten")
		if got := strings.Join(strings.Fields(read(t, events.path)), " "); !strings.Contains(got, "cleanup "+want) {
			t.Errorf("with the epilog %q: %s, want %s", epilog, got, want)
		}
	}
}
