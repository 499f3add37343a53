package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// startLongRun runs a job under --auto-resume on all nodes.
func startLongRun(t *testing.T, count int) (r *rig, job uint32, fence *apiv1.Fence, nodes []uint32) {
	r = newRig(t)
	r.boot()
	for i := range count {
		nodes = append(nodes, r.join(fmt.Sprint("n", i+1), 8, 4).NodeNumber)
	}
	spec := batchSpec()
	spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: uint32(count)}, &apiv1.RecoveryPolicy{AutoResume: new(true)}
	job = r.submit(alice, spec)
	return r, job, r.start(job, r.placement(0xff, 0xf, nodes...)), nodes
}

func (r *rig) cleanUp(job uint32, fence *apiv1.Fence, nodes []uint32) *apiv1.Attempt {
	for _, node := range nodes {
		r.report(node, job, fence, &logv1.AttemptReaped{})
	}
	return r.check().Attempt(job, fence.Attempt)
}

func TestAHangBlamesTheFewNodesThatTheOthersWaitFor(t *testing.T) {
	waiting := &apiv1.Stack{Frames: "all_reduce", Processes: 8}
	stalled := []*apiv1.Stack{{Frames: "all_reduce", Processes: 7}, {Frames: "sleep", Processes: 1}}
	for name, c := range map[string]struct {
		stacks  map[uint32][]*apiv1.Stack
		behind  []uint32
		lagging []uint32
		blamed  []string
	}{
		"all alike":           {},
		"a further process":   {stacks: map[uint32][]*apiv1.Stack{1: {waiting, {Frames: "logger", Processes: 1}}}},
		"one rank elsewhere":  {stacks: map[uint32][]*apiv1.Stack{1: {waiting, {Frames: "logger", Processes: 1}}, 6: stalled}, blamed: []string{"n6"}},
		"many elsewhere":      {stacks: map[uint32][]*apiv1.Stack{2: stalled, 3: stalled, 4: stalled}},
		"one behind":          {behind: []uint32{7}, blamed: []string{"n7"}},
		"one lags in NCCL":    {lagging: []uint32{5}, behind: []uint32{7}, blamed: []string{"n5"}},
		"stacks against NCCL": {stacks: map[uint32][]*apiv1.Stack{6: stalled}, lagging: []uint32{1}, blamed: []string{"n6"}},
		"half lag in NCCL":    {lagging: []uint32{1, 2, 3, 4}},
		"half behind":         {behind: []uint32{1, 2, 3, 4}},
	} {
		r, job, fence, nodes := startLongRun(t, 8)
		r.ms += 900_000
		last := &timestamppb.Timestamp{Seconds: r.ms/1000 - 700}
		r.report(1, job, fence, &logv1.Hung{SilentS: 600})
		for _, node := range nodes {
			if r.restore(); r.check().Attempt(job, 1).State != attemptRunning {
				t.Fatalf("%s: the tasks are killed before node %d has inspected them", name, node)
			}
			part := &logv1.HangInspected{Number: 1, HighestStep: 50, LastTime: last, Stacks: []*apiv1.Stack{waiting}}
			if c.stacks[node] != nil {
				part.Stacks = c.stacks[node]
			}
			if part.Ranks = []*apiv1.RankProgress{{Rank: node, Step: 50, Time: last}}; slices.Contains(c.behind, node) {
				part.Ranks[0].Step = 49
			}
			if slices.Contains(c.lagging, node) {
				part.Lag = &apiv1.CollectiveLag{Rank: node, Collectives: 1}
			}
			r.report(node, job, fence, part)
		}
		a := r.cleanUp(job, fence, nodes)
		if a.Failure != classHang || !slices.Equal(a.Diagnosis.BlamedNodes, c.blamed) || len(a.Hang.Behind) != len(c.behind) || a.FaultTime.Seconds != last.Seconds {
			t.Errorf("%s: %s", name, text(a))
		}
	}
}

func TestNCCLIsAskedOnlyAfterTheVerdict(t *testing.T) {
	w := startWatchedRun(t, withPolicy(nil))
	w.train(100)
	w.survive(activity{works: true, hasNCCL: true}, hourS)
	for range 2 * hourS / 5 {
		if w.current().Hang == nil {
			w.play(activity{hasNCCL: true}, 5)
		}
	}
	hang := w.current().Hang
	if w.play(activity{hasNCCL: true}, 10) != 0 || len(hang.GetUnanswered()) != 3 || w.current().Inspection != nil {
		t.Fatalf("the nodes are not asked as those of a hung job: %s", text(w.current()))
	}
	for _, node := range hang.Unanswered {
		part := &logv1.HangInspected{Number: hang.Number}
		if node == 2 {
			part.Lag = &apiv1.CollectiveLag{Rank: 9, Collectives: 1}
		}
		w.report(node, w.job, w.fence, part)
	}
	a := w.cleanUp(w.job, w.fence, hang.Unanswered)
	if a.Failure != classHang || !slices.Equal(a.Diagnosis.BlamedNodes, []string{"n2"}) || !strings.Contains(a.Hang.Message, "no sign of progress") {
		t.Error(text(a))
	}
}

func TestAHangDoesNotWaitForSilentNodesBeyondItsDeadline(t *testing.T) {
	r, job, fence, _ := startLongRun(t, 3)
	r.report(1, job, fence, &logv1.Hung{SilentS: 600})
	for _, want := range []apiv1.AttemptState{attemptRunning, attemptEnding} {
		r.ms += 20_000
		if r.must(member, &logv1.ReviewAttempt{JobId: job, Attempt: 1}); r.check().Attempt(job, 1).State != want {
			t.Fatalf("want %v: %s", want, text(r.m.s.Attempt(job, 1)))
		}
	}
}

func TestAfterBadOutputTheJobResumesFromBeforeItsLastGoodStep(t *testing.T) {
	for _, hasCrashedFirst := range []bool{false, true} {
		r, job, fence, nodes := startLongRun(t, 2)
		for _, step := range []uint64{100, 200, 300} {
			r.commit(job, fence, step)
		}
		if hasCrashedFirst {
			r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 1, 0)})
		}
		r.report(1, job, fence, &apiv1.BadOutput{GoodStep: 200, Message: "NaN"})
		a := r.cleanUp(job, fence, nodes)
		ledger := r.m.s.Ledger(job)
		if best := checkpoint.Candidates(ledger, nil); len(ledger) != 3 || best[0].Step != 100 || a.Action != actionInPlace || a.Diagnosis.CauseMessage != "NaN" {
			t.Errorf("the best checkpoint is %s after %s", text(best[0]), text(a))
		}
	}
}

func TestTheCurveOfALongAttemptStaysSmallAndEven(t *testing.T) {
	s := startScript(t, level.LossRanges-1)
	r, job, fence := s.rig, s.job, s.fence
	const minutes = 1000
	for minute := range uint64(minutes) {
		r.report(1, job, fence, &logv1.Progressed{Step: minute + 1, LossMicros: new(int64(7))})
		r.ms += 60_000
	}
	samples := r.check().Attempt(job, 1).Samples
	if len(samples) > maxSamples || samples[0].Step != 1 || samples[len(samples)-1].Step != minutes {
		t.Fatalf("the samples are %v", samples)
	}
	for i := range samples[1:] {
		if samples[i+1].Step-samples[i].Step > minutes/6 {
			t.Errorf("a gap follows step %d: %v", samples[i].Step, samples)
		}
	}
}
