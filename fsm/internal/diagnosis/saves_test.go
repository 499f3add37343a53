package diagnosis

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// trainerCrash is a trainer on the first of three nodes that has saved step 20, and then last.
type trainerCrash struct {
	level   uint32
	spec    *apiv1.JobSpec
	attempt *apiv1.Attempt
	step    *apiv1.Step
	last    *apiv1.Checkpoint
}

func placedOn(nodes ...uint32) *apiv1.Placement {
	return &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: nodes}}, Epochs: make([]uint32, len(nodes))}
}

func savedAt(path string, step uint64, second int64) *apiv1.Checkpoint {
	return &apiv1.Checkpoint{
		Path: path, Step: step, ModifyTime: &timestamppb.Timestamp{Seconds: second},
		Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE, Origin: apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN,
	}
}

func describeNeedAfter(changes ...func(*trainerCrash)) string {
	c := trainerCrash{
		level: level.PreparedRestarts, spec: autoResumed(), last: savedAt("/out/step-30", 30, 200),
		attempt: &apiv1.Attempt{JobId: 1, Number: 1, Placement: placedOn(1, 2, 3)},
		step:    &apiv1.Step{JobId: 1, Attempt: 1, Placement: placedOn(1, 2), Spec: &apiv1.StepSpec{Role: new(uint32(0))}},
	}
	c.spec.Resources, c.spec.Checkpoint = &apiv1.ResourceRequest{NodesMin: 2}, &apiv1.CheckpointOptions{Directories: []string{"/out"}}
	c.spec.Roles = []*apiv1.JobRole{{RestartScope: jobroles.ScopeRole}, {Service: true}}
	for _, change := range changes {
		change(&c)
	}
	s := state.New()
	s.SetLevel(c.level)
	s.PutJob(&apiv1.Job{Id: 1, Spec: c.spec, Status: &apiv1.JobStatus{Attempt: 1}})
	s.PutAttempt(c.attempt)
	s.PutLedger(&logv1.Ledger{JobId: 1, Checkpoints: []*apiv1.Checkpoint{savedAt("/out/step-20", 20, 100), c.last}})
	return DescribeNeedForJobRestart(&s.View, c.step)
}

func TestATrainerRestartsAloneOnlyIfItsSavesNeedNoPreparation(t *testing.T) {
	type changes = []func(*trainerCrash)
	tear := func(c *trainerCrash) { c.last.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL }
	move := func(c *trainerCrash) { c.step.Placement = placedOn(3) }
	divide := func(c *trainerCrash) { c.spec.Roles[0].GroupSize = 1 }
	overwrite := func(c *trainerCrash) { c.last.Path = "/out/last.pt" }
	findPointer := func(response apiv1.Response) func(*trainerCrash) {
		return func(c *trainerCrash) {
			c.attempt.Findings = []*apiv1.Finding{{Kind: policy.StalePointer, Response: response}}
		}
	}
	for name, c := range map[string]struct {
		changes changes
		want    string
	}{
		"a torn save":           {changes{tear}, "torn"},
		"a torn last.pt":        {changes{tear, func(c *trainerCrash) { c.last.Path, c.last.Step = "/out/last.pt", 0 }}, "torn"},
		"a skipped save":        {changes{func(c *trainerCrash) { c.last.Skipped = true }}, "rejected"},
		"an abandoned save":     {changes{func(c *trainerCrash) { c.last.Abandoned = true }}, "rejected"},
		"a step without parts":  {changes{func(c *trainerCrash) { c.last.Excluded = true }}, "torn"},
		"a stale pointer":       {changes{findPointer(policy.Act)}, "pointer"},
		"not on the first node": {changes{move}, "first node"},
		"several replicas":      {changes{divide}, "single replica"},
		"an overwritten save":   {changes{overwrite}, "keeps a copy"},

		"sound saves":        {},
		"an unknown layout":  {changes: changes{func(c *trainerCrash) { c.last.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN }}},
		"known to resume":    {changes: changes{overwrite, func(c *trainerCrash) { c.attempt.Resume = &apiv1.ResumePoint{Step: 10} }}},
		"superseded":         {changes: changes{func(c *trainerCrash) { c.last = savedAt("/out/step-10", 10, 50) }, tear}},
		"already set aside":  {changes: changes{tear, func(c *trainerCrash) { c.last.AsidePath = "/out/.aside" }}},
		"another job's save": {changes: changes{tear, func(c *trainerCrash) { c.last.Origin = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN }}},
		"left in place":      {changes: changes{tear, func(c *trainerCrash) { c.spec.Checkpoint.LeaveInPlace = true }}},
		"the job would fail": {changes: changes{tear, func(c *trainerCrash) { c.spec.Recovery = nil }}},
		"below the level":    {changes: changes{tear, func(c *trainerCrash) { c.level-- }}},
		"only a warning":     {changes: changes{findPointer(policy.Warn)}},
		"no directory":       {changes: changes{move, func(c *trainerCrash) { c.spec.Checkpoint = nil }}},
		"its peers go on":    {changes: changes{divide, func(c *trainerCrash) { c.spec.Roles[0].RestartScope = jobroles.ScopeReplica }}},
		"another trainer":    {changes: changes{move, func(c *trainerCrash) { c.spec.Roles[1].Service = false }}},
	} {
		if got := describeNeedAfter(c.changes...); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
