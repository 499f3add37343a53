package fsm

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestTheLedgerKeepsTrackOfFilesThatAreSetAside(t *testing.T) {
	r, job, fence := startGang(t, runSpec())
	see := func(step uint64, moved bool, change func(*apiv1.Checkpoint)) {
		c := checkpointAt(step)
		c.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
		change(c)
		r.report(1, job, fence, &logv1.CheckpointSeen{Checkpoint: c, Moved: moved})
	}
	entry := func() *apiv1.Checkpoint {
		at := recovery.Find(r.m.s.Ledger(job), checkpointAt(1).Path)
		if at < 0 {
			t.Fatal("the entry is forgotten")
		}
		return r.m.s.Ledger(job)[at]
	}
	otherHash := strings.Repeat("f", 64)
	see(1, false, func(*apiv1.Checkpoint) {})
	see(1, true, func(c *apiv1.Checkpoint) { c.AsidePath = "/aside/1" })
	see(1, true, func(c *apiv1.Checkpoint) { c.AsidePath, c.ManifestHash = "/aside/other", otherHash })
	for step := range uint64(recovery.MaxEntries) {
		see(step+2, false, func(*apiv1.Checkpoint) {})
	}
	see(1, false, func(c *apiv1.Checkpoint) { c.Pruned = true })
	if c := entry(); c.AsidePath != "/aside/1" || c.Pruned {
		t.Errorf("after reports about other files, and a scan that misses it: %v", c)
	}
	see(1, false, func(c *apiv1.Checkpoint) { c.ManifestHash = otherHash })
	if c := entry(); c.AsidePath != "" || len(c.EarlierSaves) != 1 || c.EarlierSaves[0].AsidePath != "/aside/1" {
		t.Errorf("after a new save at its path: %v", c)
	}
	r.check()
}
