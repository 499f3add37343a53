package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/internal/repair"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// remedyRig plays the attempts of an --auto-resume job on a cluster that repairs suspects.
type remedyRig struct {
	repairRig
	job  uint32
	size int
}

func newRemedyRig(t *testing.T, clusterLevel uint32, size int, policy *apiv1.RecoveryPolicy) *remedyRig {
	r := &remedyRig{repairRig: repairRig{newRig(t)}, size: size}
	r.bootAt(clusterLevel)
	for i := range size + 7 {
		r.bootNode(fmt.Sprint("n", i+1), "first")
	}
	r.configureSettings(&apiv1.Settings{Repairs: []*apiv1.RepairRule{
		{Faults: []string{repair.FaultSuspect}, Actions: []*apiv1.RepairAction{{Kind: apiv1.RepairAction_KIND_TEST}}},
	}})
	spec := batchSpec()
	policy.AutoResume = new(true)
	spec.Resources, spec.Recovery = &apiv1.ResourceRequest{NodesMin: uint32(size)}, policy
	r.job = r.submit(alice, spec)
	return r
}

// newTrainedRig has a job that has saved steps 100 and 200, and then crashed.
func newTrainedRig(t *testing.T, clusterLevel uint32, policy *apiv1.RecoveryPolicy) *remedyRig {
	r := newRemedyRig(t, clusterLevel, 2, policy)
	r.launch()
	r.trainTo(100)
	r.trainTo(200)
	r.crashScript()
	return r
}

func (r *remedyRig) attempt() *apiv1.Attempt { return r.m.store.LastAttempt(r.m.s.Job(r.job)) }

func (r *remedyRig) nodes() []uint32 { return records.NodesOf(r.attempt().Placement) }

// launch starts the next attempt when it is due, on the first nodes that the job does not avoid. It returns the step
// that the attempt resumes from.
func (r *remedyRig) launch() uint64 {
	r.t.Helper()
	s := r.status(r.job)
	r.ms = max(r.ms, (s.NotBefore.GetSeconds()+1)*1000)
	var nodes []uint32
	for n := range r.m.s.Nodes() {
		isAvoided := slices.ContainsFunc(s.AvoidedNodes, func(a *apiv1.AvoidedNode) bool { return a.Node == n.Spec.Name })
		if !isAvoided && !n.Drain {
			nodes = append(nodes, n.Number)
		}
	}
	r.start(r.job, r.placement(0xff, 0xf, nodes[:r.size]...))
	return r.attempt().Resume.GetStep()
}

// runFor lets time pass, with the leader's review if one is due.
func (r *remedyRig) runFor(seconds int64) {
	r.wait(seconds)
	if due := r.status(r.job).ReviewTime; due != nil && due.Seconds*1000 <= r.ms {
		r.must(member, &logv1.ReviewAttempt{JobId: r.job, Attempt: r.attempt().Number})
	}
}

func (r *remedyRig) reportStep(step uint64) {
	r.report(r.nodes()[0], r.job, r.attempt().Fence, &logv1.Progressed{Step: step})
}

func (r *remedyRig) trainTo(step uint64) {
	r.runFor(300)
	r.reportStep(step)
	if refusal := r.commit(r.job, r.attempt().Fence, step); refusal != "" {
		r.t.Fatal(refusal)
	}
}

func (r *remedyRig) crashScript() {
	r.wait(5)
	ended := &logv1.StepEnded{StepId: state.BatchStep, Exits: exits(0, 1, 1, 0), FirstFailure: &apiv1.FailedTask{Code: 1}}
	r.report(r.nodes()[0], r.job, r.attempt().Fence, ended)
	r.reapEverywhere(r.job)
}

// failStarts fails so many attempts at their starts, or fewer if the job is held. It returns how many.
func (r *remedyRig) failStarts(most int) (count int) {
	for ; count < most && r.status(r.job).Held == 0 && !Ended(r.status(r.job).State); count++ {
		r.launch()
		r.crashScript()
	}
	return count
}

// settle plays a program that cannot load the checkpoint of one step, and returns the step from which it is left to train.
func (r *remedyRig) settle(unloadable uint64, isSilent bool) uint64 {
	r.t.Helper()
	for range 10 {
		from := r.launch()
		switch {
		case from == unloadable:
			r.crashScript()
			continue
		case isSilent:
			r.runFor(100)
		default:
			r.reportStep(from + 1)
		}
		if r.attempt().State == attemptRunning {
			return from
		}
		r.commit(r.job, r.attempt().Fence, from+2) // It saves when it is stopped.
		r.reapEverywhere(r.job)
	}
	r.t.Fatalf("the job does not settle: %s", text(r.status(r.job)))
	return 0
}

// wantCharged checks which nodes have a fault, a repair and an entry in the report of failures.
func (r *remedyRig) wantCharged(want ...string) {
	r.t.Helper()
	r.restore()
	var faulty, inRepair, reported []string
	for n := range r.check().Nodes() {
		if len(n.Faults) > 0 {
			faulty = append(faulty, n.Spec.Name)
		}
		if n.Repair != nil {
			inRepair = append(inRepair, n.Spec.Name)
		}
	}
	for _, i := range r.incidents() {
		reported = append(reported, i.Nodes...)
	}
	if !slices.Equal(faulty, want) || !slices.Equal(inRepair, want) || !slices.Equal(reported, want) {
		r.t.Fatalf("faults on %v, repairs of %v, reports of %v; want %v", faulty, inRepair, reported, want)
	}
}

func TestAJobThatFailsEverywhereChargesNoNode(t *testing.T) {
	r := newRemedyRig(t, level.Max, 1, &apiv1.RecoveryPolicy{})
	for range 6 {
		r.failStarts(1)
		r.wantCharged()
	}
	if s := r.status(r.job); !Ended(s.State) || len(s.AvoidedNodes) > 0 || s.ReviewTime != nil {
		t.Errorf("the job is %s", text(s))
	}
}

func TestOnlyProgressRightAfterItsReplacementConfirmsASuspect(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*remedyRig)
		want      []string
	}{
		"nothing":             {func(*remedyRig) {}, []string{"n1"}},
		"a failure elsewhere": {func(r *remedyRig) { r.failStarts(1) }, nil},
		"a second suspect":    {func(r *remedyRig) { r.failStarts(2) }, nil},
		"a long wait":         {func(r *remedyRig) { r.wait(3600) }, nil},
		"new code": {func(r *remedyRig) {
			r.mustRestart(r.job, &apiv1.RestartRequest{ScriptBlob: r.uploadScript("#!/bin/sh\nfixed\n")})
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRemedyRig(t, level.Max, 2, &apiv1.RecoveryPolicy{})
			r.failStarts(2)
			c.meanwhile(r)
			r.launch()
			r.runFor(60)
			r.wantCharged()
			r.trainTo(100)
			r.wantCharged(c.want...)
		})
	}
}

func TestAProgramThatTrainsAndCrashesOnEveryNodeChargesNone(t *testing.T) {
	for _, size := range []int{1, 2, 16} {
		r := newRemedyRig(t, level.Max, size, &apiv1.RecoveryPolicy{})
		for i := range uint64(8) {
			r.launch()
			r.trainTo(100 * (i + 1))
			r.runFor(int64(i * i * 30))
			r.crashScript()
		}
		r.wantCharged()
	}
}

func TestOnlyInAWideJobASuspicionSurvivesAFailureAtAnotherRank(t *testing.T) {
	for _, c := range []struct {
		size, rank int
		want       []string
	}{{16, 3, []string{"n1"}}, {16, 0, nil}, {4, 3, nil}} {
		r := newRemedyRig(t, level.Max, c.size, &apiv1.RecoveryPolicy{})
		r.failStarts(2)
		r.launch()
		r.reportStep(1)
		node, fence := r.nodes()[c.rank], r.attempt().Fence
		request := &apiv1.ResourceRequest{NodesMin: 1, NodesMax: 1, Ntasks: 1, NodeList: []string{fmt.Sprint("n", node)}}
		spec := &apiv1.StepSpec{Name: "train", Args: []string{"train"}, WorkDir: "/", Resources: request}
		id := r.must(alice, &logv1.CreateStep{JobId: r.job, Spec: spec}).StepId
		r.must(member, &logv1.StartStep{JobId: r.job, StepId: id, Fence: fence, Prepared: []*apiv1.PreparedNode{{Node: node}}})
		r.report(node, r.job, fence, &logv1.StepEnded{StepId: id, Exits: exits(0, 1, 1, 0), FirstFailure: &apiv1.FailedTask{Code: 1}})
		r.crashScript()
		r.launch()
		r.trainTo(100)
		r.wantCharged(c.want...)
	}
}

func TestAGroupsSuspectIsConfirmedOnlyByThatGroupsRun(t *testing.T) {
	for _, failsAgain := range []bool{false, true} {
		r := newRemedyRig(t, level.Max, 2, &apiv1.RecoveryPolicy{GroupSize: 1})
		r.launch()
		g := groupRig{rig: r.rig, job: r.job, fence: r.attempt().Fence}
		startGroup := func(index uint32) uint32 {
			id := g.createStep(index).StepId
			if refusal := g.startStep(id); refusal != "" {
				t.Fatal(refusal)
			}
			return id
		}
		crashGroup := func() {
			node := r.nodes()[1]
			ended := &logv1.StepEnded{StepId: startGroup(1), Exits: exits(0, 1, 1, 0), FirstFailure: &apiv1.FailedTask{Code: 1}}
			r.report(node, r.job, attempts.FenceOn(r.attempt(), node), ended)
			r.reportChecks(node)
		}
		startGroup(0)
		crashGroup()
		crashGroup()
		r.report(2, r.job, g.fence, &logv1.AttemptReaped{})
		r.trainTo(100) // The other group's progress shows nothing.
		r.wantCharged()
		g.replace(2, 3)
		want := []string{"n2"}
		if failsAgain {
			crashGroup()
			want = nil
		}
		startGroup(1)
		r.runFor(600)
		r.wantCharged(want...)
	}
}

func TestASuspectYieldsToAProvenFault(t *testing.T) {
	r := newRemedyRig(t, level.Max, 1, &apiv1.RecoveryPolicy{})
	r.failStarts(2)
	r.launch()
	r.start(r.submit(bob, runSpec()), r.placement(1, 0, 1))
	r.runFor(600)
	r.wait(60)
	r.wantReason(1, "waits for its repair")

	r.reportChecks(7, deadLink())
	r.wantReason(7, "fabric")
	for range 2 {
		r.wait(3600)
		r.wantReason(1, "")
	}
	r.reportChecks(7)
	r.wait(1)
	r.wantReason(1, "waits for its repair")
}

func TestAnOutageCostsNoCheckpointAndNoNodeWheneverItEnds(t *testing.T) {
	for _, isSilent := range []bool{false, true} {
		for failures := 2; failures < 16; failures++ {
			r := newTrainedRig(t, level.Max, &apiv1.RecoveryPolicy{})
			r.failStarts(failures)
			if from := r.settle(0, isSilent); from != 200 {
				t.Errorf("after %d failed starts the job trains from step %d", failures, from)
			}
			if s := r.status(r.job); s.Intervention != nil || s.ReviewTime != nil {
				t.Errorf("after %d failed starts the job that trains is %s", failures, text(s))
			}
			r.trainTo(300)
			r.wantCharged()
		}
	}
}

func TestAJobGetsPastAnUnloadableCheckpointAlsoAfterAnOutage(t *testing.T) {
	for _, isSilent := range []bool{false, true} {
		for failures := range 12 {
			r := newTrainedRig(t, level.Max, &apiv1.RecoveryPolicy{})
			r.failStarts(failures)
			if from := r.settle(200, isSilent); from < 100 || from >= 200 {
				t.Errorf("after %d failed starts the job trains from step %d", failures, from)
			}
			r.trainTo(300)
			r.wantCharged()
		}
	}
}

func TestALongOutageIsToldEarlyFreesTheNodesAndEndsInAHold(t *testing.T) {
	r := newTrainedRig(t, level.Max, &apiv1.RecoveryPolicy{})
	began := r.ms
	var pauses []uint32
	for r.failStarts(1); r.status(r.job).Held == 0; r.failStarts(1) {
		s, a, minutes := r.status(r.job), r.attempt(), (r.ms-began)/60_000
		if minutes >= 2 && s.Intervention.GetKind() != interventionFailingStarts || minutes > 365 {
			t.Fatalf("after %d minutes the job is %s", minutes, text(s))
		}
		if int(s.Streak.Pauses) == len(pauses) {
			continue
		}
		pauses = append(pauses, a.Diagnosis.DelayS)
		keepsNodes := len(a.Kept) > 0 && records.Later(a.KeepUntil, s.NotBefore)
		if keepsNodes != (len(pauses) <= 5) {
			t.Fatalf("after %d minutes the attempt is %s", minutes, text(a))
		}
	}
	if r.ms-began < 6*3600_000 || !slices.Equal(pauses[:6], []uint32{60, 120, 240, 480, 600, 600}) {
		t.Errorf("it was held after %d s, with the pauses %v", (r.ms-began)/1000, pauses)
	}
	if s := r.status(r.job); !strings.Contains(s.Intervention.Message, "retries for 6h") || len(s.AvoidedNodes) > 0 {
		t.Errorf("the held job is %s", text(s))
	}
	r.mustRestart(r.job, &apiv1.RestartRequest{})
	if from := r.launch(); from != 200 {
		t.Errorf("it resumes from step %d", from)
	}
}

func TestAnOutageLeavesAJobItsTries(t *testing.T) {
	r := newTrainedRig(t, level.Max, &apiv1.RecoveryPolicy{})
	r.failStarts(6)
	r.settle(0, false)
	r.crashScript()
	if s := r.status(r.job); s.Held != 0 || s.StalledRestarts != 1 {
		t.Errorf("the job is %s", text(s))
	}
}

func TestWhatIsNoOutageIsHeldSoon(t *testing.T) {
	failAtStart := func(r *remedyRig) { r.failStarts(1) }
	limitedTries := []*apiv1.RecoveryRule{{Failure: classUserCode, Tries: 3}}
	for name, c := range map[string]struct {
		level  uint32
		policy *apiv1.RecoveryPolicy
		play   func(*remedyRig)
	}{
		"a lower feature level": {level.OutlastedOutages - 1, &apiv1.RecoveryPolicy{}, failAtStart},
		"--stalled-tries":       {level.Max, &apiv1.RecoveryPolicy{StalledTries: 3}, failAtStart},
		"TRIES":                 {level.Max, &apiv1.RecoveryPolicy{Rules: limitedTries}, failAtStart},
		"a new script": {level.Max, &apiv1.RecoveryPolicy{}, func(r *remedyRig) {
			if r.attempt().Number == 1 {
				r.mustRestart(r.job, &apiv1.RestartRequest{ScriptBlob: r.uploadScript("#!/bin/sh\ntypo\n")})
			}
			r.failStarts(1)
		}},
		"a crash at the same step": {level.Max, &apiv1.RecoveryPolicy{}, func(r *remedyRig) {
			r.launch()
			r.reportStep(250)
			r.crashScript()
		}},
		"a NaN at once": {level.Max, &apiv1.RecoveryPolicy{}, func(r *remedyRig) {
			r.launch()
			r.report(r.nodes()[0], r.job, r.attempt().Fence, &apiv1.BadOutput{Message: "its loss is NaN"})
			r.reapEverywhere(r.job)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTrainedRig(t, c.level, c.policy)
			for r.status(r.job).Held == 0 {
				c.play(r)
				if s := r.status(r.job); s.Attempt > 7 || s.Streak.GetPauses() > 0 {
					t.Fatalf("the job is %s", text(s))
				}
			}
		})
	}
}

func TestSavingTheSameStepAgainIsNeitherProgressNorAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		steps  []uint64
		isHeld bool
	}{
		"the same step":     {[]uint64{20, 20, 20, 20, 20, 20}, true},
		"two steps in turn": {[]uint64{20, 10, 20, 10, 20, 10}, true},
		"further steps":     {[]uint64{10, 20, 30, 40, 50, 60}, false},
	} {
		s := startScript(t, level.Max)
		for _, step := range c.steps {
			s.overwrite(step)
			if s.exitScript(1); s.status(s.job).Held != 0 {
				break
			}
			s.begin()
		}
		if status := s.status(s.job); (status.Held != 0) != c.isHeld {
			t.Errorf("with %s the job is %s", name, text(status))
		}
	}
}
