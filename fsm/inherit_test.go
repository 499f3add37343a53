package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAKeptCopyIsNotInheritedWithItsCheckpoint(t *testing.T) {
	const path = "/out/last.pt"
	first := startScript(t, level.Max)
	first.findDeclared(path, 40, func(*apiv1.Checkpoint) {})
	first.failAndBegin()
	first.logSteps(1, 2)
	kept := &apiv1.EarlierSave{AsidePath: "/out/.muster-aside-1/last", Step: 40}
	first.tell(&logv1.CheckpointSeen{Copied: true, Checkpoint: &apiv1.Checkpoint{Path: path, KeptCopy: kept}})
	first.must(alice, &logv1.CancelJobs{JobIds: []uint32{first.job}})
	first.exitScript(0)

	next := first.submitScript(func(spec *apiv1.JobSpec) { spec.Checkpoint.FromJobId = first.job })
	if inherited := next.check().Ledger(next.job); len(inherited) != 1 || inherited[0].KeptCopy != nil {
		t.Errorf("got %v, want the checkpoint without the copy", inherited)
	}
	if own := next.check().Ledger(first.job); len(own) != 1 || own[0].KeptCopy.GetStep() != 40 {
		t.Errorf("the earlier job has lost its copy: %v", own)
	}
}
