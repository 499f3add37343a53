package recovery

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// TestOldCheckpointsAreRemovedAndTheNewestStay has a job keep three of the twenty that it saves.
func TestOldCheckpointsAreRemovedAndTheNewestStay(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "2")
	r := train(t, c, "kept", "#!/bin/sh\nsrun $TRAIN && exec sleep 600\n", func(s *apiv1.JobSpec) { s.Checkpoint.Keep = 3 })
	var want []string
	for step := steps - 2*saveEvery; step <= steps; step += saveEvery {
		want = append(want, filepath.Join(c.Dir, "kept", fmt.Sprintf("step-%08d.safetensors", step)))
	}
	c.Eventually(cluster.Slack(2*time.Minute), "only the three newest are left", func() bool { return slices.Equal(r.saved(), want) })
	c.Eventually(cluster.Slack(10*time.Second), "the ledger says so", func() bool {
		var left []string
		for _, e := range r.ledger() {
			if !e.Pruned {
				left = append(left, e.Path)
			}
		}
		return slices.Equal(left, want)
	})
	c.Must(c.Dir, "scancel", fmt.Sprint(r.id))
}
