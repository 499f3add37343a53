package control

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A node of a gang goes silent. A job that stops itself runs elsewhere after lease and window, counted from the last grant and from the beginning of
// the leader's term, whether its peers say anything or not. Others wait for the node.
func TestASilentNodeHoldsUpWhatStoppedItselfOnlyForLeaseAndWindow(t *testing.T) {
	for _, c := range []struct {
		name        string
		optedIn     bool
		peersFail   bool
		ended       bool
		leaderAfter time.Duration // a new leader that long after the silence began; 0: none
		min, max    time.Duration // when the attempt is accounted for everywhere, after the silence began; 0: not before the loss
	}{
		{"the attempt is ended", true, false, true, 0, 15 * time.Second, 19 * time.Second},
		{"its peers fail", true, true, false, 0, 15 * time.Second, 19 * time.Second},
		// The old leader may act 12 s after the silence began, if the last Sync was 3 s before it.
		{"a new leader counts from its first day", true, false, true, 11 * time.Second, 26 * time.Second, 30 * time.Second},
		{"nobody says anything", true, false, false, 0, 15 * time.Second, 19 * time.Second},
		{"it does not stop itself", false, false, true, 0, 0, 0},
		{"it does not stop itself, and its peers fail", false, true, false, 0, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil, Faults{})
				defer r.end()
				agents := r.cluster(6)
				for _, a := range agents {
					a.tidy.Store(true)
					a.shy.Store(true)
				}
				s := spec(2)
				s.Kind, s.Args, s.ScriptBlob, s.AutomaticRecovery = apiv1.JobKind_JOB_KIND_RUN, []string{"train"}, "", c.optedIn
				id := r.submit(s)
				r.eventually(5*time.Second, "runs", r.running(id))
				a := r.log.View().Attempt(id, 1)
				time.Sleep(10 * time.Second)
				agents[1].stop()
				silent := time.Now()
				switch {
				case c.ended:
					r.must(&logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{JobId: id, Fence: a.Fence,
						Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, Sentence: "a GPU is broken", FaultNode: agents[0].number}}})
				case c.peersFail:
					r.must(&logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: "n1"},
						Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{Node: agents[0].number, Epoch: 1, Instance: agents[0].instance,
							Reports: []*logv1.TaskReport{{JobId: id, Fence: a.Fence, Event: &logv1.TaskReport_StepEnded{StepEnded: &logv1.StepEnded{
								Exits: []*apiv1.TaskExit{{FirstRank: 0, Count: 1, Code: 1}}}}}}}}})
				}
				if c.leaderAfter > 0 {
					time.Sleep(c.leaderAfter)
					r.depose()
					r.lead()
				}
				accounted := func() bool { return r.log.View().Attempt(id, 1).State == apiv1.AttemptState_ATTEMPT_STATE_ENDED }
				if c.max == 0 {
					for time.Since(silent) < 50*time.Second {
						if time.Sleep(time.Second); accounted() {
							t.Fatalf("accounted for after %v", time.Since(silent))
						}
					}
					return
				}
				r.eventually(time.Minute, "accounted for", accounted)
				// The last Sync was up to 3 s before the silence began.
				if took := time.Since(silent); took < c.min-3*time.Second || took > c.max {
					t.Errorf("accounted for after %v, not within %v to %v", took, c.min, c.max)
				}
				n := r.log.View().Node(agents[1].number)
				// It is lost where nothing is left there and the failure was charged to it.
				if (n.State == apiv1.NodeState_NODE_STATE_DOWN) == c.ended || len(n.Owners) != 0 {
					t.Errorf("node %v", n)
				}
				r.eventually(time.Second, "placed elsewhere", func() bool { return r.job(id).Status.Attempt == 2 })
				want := "n[1,3]"
				if c.ended {
					want = "n[3-4]" // Not on the node with the broken GPU either.
				}
				if list := r.job(id).Status.NodeList; list != want {
					t.Errorf("placed on %s", list)
				}
				if err := fsm.CheckInvariants(r.log.View()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// More nodes are silent than may be: then nothing is accounted for, because whoever is silent may go on.
func TestNothingIsAccountedForWhileTooManyAreSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(6)
		s := spec(2)
		s.AutomaticRecovery = true
		id := r.submit(s)
		r.eventually(5*time.Second, "runs", r.running(id))
		for _, a := range agents[1:4] {
			a.stop()
		}
		r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{id}}}})
		time.Sleep(10 * time.Minute)
		if n := r.log.count(&logv1.Command_FenceNode{}); n > 0 {
			t.Errorf("%d fences", n)
		}
	})
}

// A node without a lease that hears of many others in that state goes on, and for a window after the last time it heard so. When the others are back it
// is not accounted for before that.
func TestWhoWentOnWithManyOthersIsAccountedForAWindowAfterTheyAreBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.tidy(6)
		id := r.submit(training(2, 0))
		r.eventually(5*time.Second, "runs", r.running(id))
		for _, a := range agents[1:4] {
			a.mute.Store(true)
			a.tidy.Store(false)
		}
		r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{id}}}})
		time.Sleep(2 * time.Minute)
		if n := r.log.count(&logv1.Command_FenceNode{}); n > 0 {
			t.Fatalf("%d fences", n)
		}
		agents[2].mute.Store(false)
		agents[3].mute.Store(false)
		took := r.eventually(30*time.Second, "accounted for", func() bool { return r.log.View().Attempt(id, 1).State == apiv1.AttemptState_ATTEMPT_STATE_ENDED })
		if took < 8*time.Second { // They say with the next Sync, 3 s later, that they have a lease.
			t.Errorf("%v after the others were back", took)
		}
	})
}

// A node that is alone in its cluster finds nobody with a lease, and goes on: nothing of it has stopped itself.
func TestWhatRunsOnTheOnlyNodeIsNotTakenForStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.tidy(1)
		id := r.submit(training(1, 0))
		r.eventually(5*time.Second, "runs", r.running(id))
		agents[0].mute.Store(true)
		time.Sleep(50 * time.Second)
		agents[0].mute.Store(false)
		time.Sleep(10 * time.Second)
		if a := r.log.View().Attempt(id, 1); a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
			t.Errorf("it ended: %v", a)
		}
	})
}
