package control

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// autoResuming is a job over whole nodes with --auto-resume.
func autoResuming(nodes uint32) *apiv1.JobSpec {
	s := training(nodes, 0)
	s.Recovery.AutoResume = new(true)
	return s
}

// occupy runs a long job on so many nodes.
func (r *rig) occupy(nodes uint32) uint32 {
	r.t.Helper()
	id := r.submit(limited(nodes, 86400))
	r.eventually(5*time.Second, "another job runs", r.running(id))
	return id
}

func (r *rig) runsAttempt(id, number uint32) func() bool {
	return func() bool {
		return r.log.View().Attempt(id, number).GetState() == apiv1.AttemptState_ATTEMPT_STATE_RUNNING
	}
}

// awaitAttempt waits until an attempt runs, and returns its nodes in rank order.
func (r *rig) awaitAttempt(id, number uint32, within time.Duration) []string {
	r.t.Helper()
	r.eventually(within, "the next attempt runs", r.runsAttempt(id, number))
	return r.names(r.log.View().Attempt(id, number).Placement)
}

// crash lets one task of a running job fail first. The job has one task on each node.
func (r *rig) crash(id, rank uint32) {
	r.t.Helper()
	v := r.log.View()
	a := v.Attempt(id, r.job(id).Status.Attempt)
	nodes := flat(a.Placement)
	end := func(rank uint32, failed *apiv1.FailedTask) {
		n := v.Node(nodes[rank])
		ended := &logv1.StepEnded{Exits: []*apiv1.TaskExit{{FirstRank: rank, Count: 1, Code: 7}}, FirstFailure: failed}
		r.must(&logv1.Command{
			Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: n.Spec.Name},
			Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{
				Node: n.Number, Epoch: n.Epoch, Instance: n.Instance,
				Reports: []*logv1.TaskReport{{JobId: id, Fence: a.Fence, Event: &logv1.TaskReport_StepEnded{StepEnded: ended}}},
			}},
		})
	}
	end(rank, &apiv1.FailedTask{Rank: rank, Code: 7, Time: timestamppb.Now()})
	for other := range uint32(len(nodes)) {
		if other != rank {
			end(other, nil)
		}
	}
}

func TestTheDeathsOfDifferentNodesUseNoRestartBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{StalledTries: 3}, Faults{})
		defer r.end()
		agents := r.tidy(20)
		id := r.submit(training(2, 0))
		for attempt := uint32(1); attempt <= 4; attempt++ {
			victim := r.awaitAttempt(id, attempt, time.Minute)[1]
			agents[slices.IndexFunc(agents, func(a *agent) bool { return a.name == victim })].stop()
		}
		r.awaitAttempt(id, 5, time.Minute)
	})
}

func TestAShortOutageOfTheDataNeedsNoPerson(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.tidy(1)
		id := r.submit(autoResuming(1))
		outageEnd := time.Now().Add(50 * time.Second)
		for attempt := uint32(1); ; attempt++ {
			if r.awaitAttempt(id, attempt, 2*time.Minute); time.Now().After(outageEnd) {
				break
			}
			r.crash(id, 0)
		}
		if needed := r.job(id).Status.Intervention; needed != nil {
			t.Errorf("the job needs a person: %v", needed)
		}
	})
}

func TestABugIsHeldAlthoughOtherJobsHaveAllNodesButItsSuspects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.tidy(5)
		r.occupy(2)
		spec := autoResuming(2)
		spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/out"}}
		id := r.submit(spec)
		isHeld := func() bool { return r.job(id).Status.Reason == apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY }
		pauseWasExplained := false
		for attempt := uint32(1); ; attempt++ {
			r.eventually(10*time.Minute, "it runs again or is held", func() bool { return isHeld() || r.runsAttempt(id, attempt)() })
			if isHeld() {
				break
			}
			if attempt > 10 {
				t.Fatalf("it is never held: %v", r.job(id).Status)
			}
			r.crash(id, 1)
			time.Sleep(time.Second)
			pauseWasExplained = pauseWasExplained || strings.Contains(r.whyWaiting(id).GetSentence(), "it pauses between restarts")
		}
		if !pauseWasExplained {
			t.Error("no pause between its restarts was explained")
		}
	})
}

func TestAJobTakesItsIdleSuspectBackWhenNoOtherNodeComesFree(t *testing.T) {
	for _, nodes := range []uint32{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, &apiv1.Settings{KeepNodesS: 300}, Faults{})
			defer r.end()
			r.tidy(3)
			r.occupy(3 - nodes)
			id, lastRank := r.submit(autoResuming(nodes)), nodes-1
			var suspect string
			for attempt := uint32(1); attempt <= 2; attempt++ {
				suspect = r.awaitAttempt(id, attempt, time.Minute)[lastRank]
				r.crash(id, lastRank)
			}
			time.Sleep(2 * time.Minute)
			if s := r.job(id).Status; len(s.AvoidedNodes) != 1 || s.AvoidedNodes[0].Node != suspect || s.Attempt != 2 {
				t.Fatalf("with %d nodes it does not wait for another node than %s: %v", nodes, suspect, s)
			}
			if got := r.awaitAttempt(id, 3, time.Minute); got[lastRank] != suspect {
				t.Errorf("it runs on %v, and its suspect is %s", got, suspect)
			}
		})
	}
}

func TestARunningJobGetsItsSpareBackAheadOfTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.tidy(3)
		id := r.submit(training(1, 1))
		r.awaitAttempt(id, 1, 5*time.Second)
		blocker, queued := r.occupy(1), r.submit(spec(1))
		spares := func() (names []string) {
			for _, kept := range r.log.View().Attempt(id, 1).Kept {
				names = append(names, r.log.View().Node(kept.Node).Spec.Name)
			}
			return names
		}
		drain := &apiv1.UpdateNodesRequest{Names: spares(), Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "fans"}
		r.must(&logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: drain}}})
		r.eventually(time.Minute, "the spare is given up", func() bool { return len(spares()) == 0 })

		r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{blocker}}}})
		time.Sleep(time.Minute)
		if s := r.job(queued).Status; len(spares()) != 1 || s.State != apiv1.JobState_JOB_STATE_PENDING {
			t.Errorf("the spares are %v, and the queued job is %v", spares(), s.State)
		}
	})
}

func TestNoJobIsEndedWhileManyNodesAreSilentAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.tidy(5)
		recovers := r.submit(training(3, 0))
		r.awaitAttempt(recovers, 1, 5*time.Second)
		stays := r.occupy(2)
		silent := []*agent{agents[2], agents[4]} // One of each job.
		for _, isSilent := range []bool{true, false} {
			for _, a := range silent {
				a.mute.Store(isSilent)
			}
			time.Sleep(10 * time.Minute)
			for _, a := range silent {
				if n := r.log.View().Node(a.number); n.State != apiv1.NodeState_NODE_STATE_UP || n.Drain || n.Suspect && !isSilent {
					t.Errorf("silent %t: the node is %v", isSilent, n)
				}
			}
			for _, id := range []uint32{recovers, stays} {
				if !r.runsAttempt(id, 1)() {
					t.Errorf("silent %t: job %d is %v", isSilent, id, r.job(id).Status)
				}
			}
		}
	})
}
