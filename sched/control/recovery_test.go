package control

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// training is a job over whole nodes that recovers.
func training(nodes, spares uint32) *apiv1.JobSpec {
	s := spec(nodes)
	s.Kind, s.Args, s.ScriptBlob, s.AutomaticRecovery = apiv1.JobKind_JOB_KIND_RUN, []string{"train"}, "", true
	s.Recovery = &apiv1.RecoveryPolicy{Spares: spares}
	return s
}

func (r *rig) names(p *apiv1.Placement) (names []string) {
	for _, n := range flat(p) {
		names = append(names, r.log.View().Node(n).Spec.Name)
	}
	return names
}

func (r *rig) attempts(id uint32) (all []*apiv1.Attempt) {
	for a := range r.log.View().Attempts(id) {
		all = append(all, a)
	}
	return all
}

// tidy is a cluster of agents that report what they have ended.
func (r *rig) tidy(n int) []*agent {
	r.t.Helper()
	agents := r.cluster(n)
	for _, a := range agents {
		a.tidy.Store(true)
	}
	return agents
}

// lose has a node of a running job die, and the leader at the given point of a decision (0: never), and returns all points and how long it took
// from the later death until the next attempt ran.
func lose(t *testing.T, at int32, faults Faults) (points []string, took time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, faults)
		defer r.end()
		agents := r.tidy(6)
		id := r.submit(training(3, 1))
		r.eventually(5*time.Second, "runs", r.running(id))
		other := r.submit(training(2, 0))
		r.eventually(5*time.Second, "the other runs", r.running(other))
		time.Sleep(10 * time.Second)
		var count atomic.Int32
		killed := make(chan struct{})
		r.atFaults(func(point string) {
			if strings.HasSuffix(point, "Tick") || strings.HasSuffix(point, "ExplainJobs") || r.running(id)() && r.job(id).Status.Attempt == 2 {
				return
			}
			points = append(points, point)
			if count.Add(1) == at {
				r.cancel()
				close(killed)
			}
		})
		agents[1].stop()
		died := time.Now()
		lastDeath := died
		for r.job(id).Status.Attempt != 2 || !r.running(id)() {
			select {
			case <-killed:
				r.depose()
				killed, lastDeath = nil, time.Now()
				r.lead()
			case <-time.After(10 * time.Millisecond):
			}
			if time.Since(died) > 3*time.Minute {
				t.Fatalf("killed at %d of %v: the job is %v", at, points, r.job(id).Status)
			}
		}
		took = time.Since(lastDeath)
		time.Sleep(5 * time.Minute)
		v, all := r.log.View(), r.attempts(id)
		if len(all) != 2 || all[0].State != apiv1.AttemptState_ATTEMPT_STATE_ENDED || all[0].Failure != apiv1.FailureClass_FAILURE_CLASS_HARDWARE || all[0].FaultNode != "n2" {
			t.Fatalf("killed at %d: attempts %v", at, all)
		}
		if sentence := all[0].EndSentence; at == 0 && !strings.Contains(sentence, "none of the job's other nodes can reach it") {
			t.Errorf("it ended without the word of its peers: %s", sentence)
		}
		if names := r.names(all[1].Placement); !slices.Equal(names, []string{"n1", "n4", "n3"}) || r.job(other).Status.Attempt != 1 {
			t.Errorf("killed at %d: placed on %v", at, names)
		}
		// The last Sync was up to 3 s before. A leader that never heard the node knows only that it was silent when its term began.
		if early := died.Sub(all[0].FaultTime.AsTime()); early > 4*time.Second || early < 0 && at == 0 {
			t.Errorf("killed at %d: it failed at %v, %v before the node died", at, all[0].FaultTime.AsTime(), early)
		}
		if err := fsm.CheckInvariants(v); err != nil {
			t.Error(err)
		}
		if faults.PlaceTwice && !slices.Contains(r.log.refused, "PLACEMENT_STALE") {
			t.Errorf("refused was only %v", r.log.refused)
		}
	})
	return points, took
}

// A node of a gang dies, and the leader at each step that it makes because of that: exactly one attempt follows, on the survivors and the spare.
func TestALeaderThatDiesAtAnyStepOfARecoveryLeavesExactlyOneNewAttempt(t *testing.T) {
	points, took := lose(t, 0, Faults{})
	t.Logf("%v after the last sign of life, by way of %v", took, points)
	// Lease and window from the last grant, which may have been a third of a lease old.
	if took > 19*time.Second {
		t.Errorf("it took %v", took)
	}
	for _, want := range []string{"SuspectNode", "EndAttempt", "LoseNode", "FenceNode", "Place", "StartAttempt"} {
		if !slices.Contains(points, "before "+want) {
			t.Errorf("no %s: %v", want, points)
		}
	}
	for at := range int32(len(points)) {
		// The next leader gives every node a fresh lease, so it waits for one lease and one window at most.
		if _, took := lose(t, at+1, Faults{}); took > 19*time.Second {
			t.Errorf("killed at %s: it took %v", points[at], took)
		}
	}
}

// Peers that reach a silent node keep its job alive for as long as it may live there. One that stops itself begins again when it has done so; one that
// does not is waited for, also when its node is lost.
func TestANodeThatItsPeersReachEndsNothingEarly(t *testing.T) {
	for _, stopsItself := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil, Faults{})
			defer r.end()
			agents := r.tidy(5)
			s := training(3, 0)
			s.AutomaticRecovery = stopsItself
			id := r.submit(s)
			r.eventually(5*time.Second, "runs", r.running(id))
			ended := func() bool { return r.log.View().Attempt(id, 1).EndTime != nil }
			agents[1].mute.Store(true)
			r.eventually(15*time.Second, "suspect", func() bool { return r.log.View().NodeByName("n2").Suspect })
			time.Sleep(2 * time.Second)
			if ended() {
				t.Fatalf("ended though the node is reached: %v", r.job(id).Status)
			}
			agents[1].mute.Store(false)
			r.eventually(5*time.Second, "no suspect any more", func() bool { return !r.log.View().NodeByName("n2").Suspect })
			agents[1].mute.Store(true)
			if !stopsItself {
				r.eventually(70*time.Second, "lost by silence", r.down("n2"))
				if time.Sleep(time.Minute); ended() {
					t.Errorf("ended though it may go on there: %v", r.job(id).Status)
				}
				return
			}
			if took := r.eventually(19*time.Second, "it ends", ended); took < 12*time.Second { // The last grant is up to 3 s old.
				t.Errorf("ended after %v", took)
			}
			r.eventually(5*time.Second, "again", func() bool { return r.job(id).Status.Attempt == 2 && r.running(id)() })
		})
	}
}

func TestAJobWhoseRuleSaysSoBeginsAgainOnItsNodesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.tidy(4)
		s := training(3, 0)
		s.Recovery.Rules = []*apiv1.RecoveryRule{{Failure: apiv1.FailureClass_FAILURE_CLASS_USER_CODE, Action: apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE}}
		id := r.submit(s)
		r.eventually(5*time.Second, "runs", r.running(id))
		rival := r.submit(spec(2)) // It would take the nodes if they were free for a moment.
		time.Sleep(5 * time.Second)
		a := r.log.View().Attempt(id, 1)
		r.must(&logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{
			JobId: id, Fence: a.Fence, Failure: apiv1.FailureClass_FAILURE_CLASS_USER_CODE, Sentence: "a task failed"}}})
		took := r.eventually(5*time.Second, "runs again", func() bool { return r.job(id).Status.Attempt == 2 && r.running(id)() })
		if names := r.names(r.log.View().Attempt(id, 2).Placement); !slices.Equal(names, []string{"n1", "n2", "n3"}) || took > 200*time.Millisecond {
			t.Errorf("after %v on %v", took, names)
		}
		if r.running(rival)() {
			t.Error("another job got its nodes")
		}
		_ = agents
	})
}

func TestNodesAreKeptForABoundedTimeWhenNobodyReplacesTheLostOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.tidy(5)
		id := r.submit(training(5, 0))
		r.eventually(5*time.Second, "runs", r.running(id))
		agents[1].stop()
		rival := r.submit(spec(4))
		r.eventually(time.Minute, "the first attempt ends", func() bool { return r.job(id).Status.Completing })
		r.eventually(10*time.Second, "it says what it waits for", func() bool {
			return strings.Contains(r.job(id).Status.Sentence, "in place of n2") && strings.Contains(r.job(id).Status.Sentence, "It keeps 4 nodes until")
		})
		time.Sleep(4 * time.Minute)
		if r.running(rival)() {
			t.Fatal("another job got the nodes")
		}
		r.eventually(2*time.Minute, "the nodes are given back", r.running(rival))
		if s := r.job(id).Status; !s.Ahead || s.Attempt != 1 {
			t.Errorf("the job is %v", s)
		}
	})
}

func TestNoticedWorkEndsWhenItsTimeIsOverOrItHasSaved(t *testing.T) {
	for _, saves := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil, Faults{})
			defer r.end()
			r.tidy(4)
			id := r.submit(training(2, 0))
			r.eventually(5*time.Second, "runs", r.running(id))
			root := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "root"}
			r.must(&logv1.Command{Principal: root, Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{
				Names: []string{"n2"}, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "new fans", EndWorkAfterS: 60}}}})
			r.depose() // The next leader goes on with it.
			r.lead()
			want := 60 * time.Second
			if saves {
				time.Sleep(10 * time.Second)
				want = 0
				r.must(&logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Gid: 100, Name: "alice"},
					Op: &logv1.Command_CommitCheckpoint{CommitCheckpoint: &logv1.CommitCheckpoint{Final: true, Checkpoint: &apiv1.Checkpoint{
						JobId: id, Fence: r.log.View().Attempt(id, 1).Fence, Step: 7, Path: "/ckpt/7", ManifestHash: hashOf("x"),
						Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED, Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE}}}})
			}
			took := r.eventually(2*time.Minute, "ended", func() bool {
				return r.log.View().Attempt(id, 1).Failure == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION
			})
			if off := took - want; off < -100*time.Millisecond || off > time.Second {
				t.Errorf("saves %v: ended after %v", saves, took)
			}
		})
	}
}

// A job that does not stop itself gets its next attempt when the power fence has switched the silent node off.
func TestThePowerFenceAccountsForASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{PowerFence: "/sbin/off"}, Faults{})
		defer r.end()
		var asked atomic.Int32
		r.control.cfg.PowerFence = func(ctx context.Context, program, node string) error {
			if program != "/sbin/off" || node != "n2" {
				t.Errorf("%s %s", program, node)
			}
			if n := asked.Add(1); n < 4 {
				return errors.New("the management controller does not answer")
			}
			return nil
		}
		agents := r.tidy(6)
		s := training(3, 0)
		s.AutomaticRecovery = false
		id := r.submit(s)
		r.eventually(5*time.Second, "runs", r.running(id))
		agents[1].stop()
		r.eventually(time.Minute, "an alarm", func() bool {
			return slices.ContainsFunc(r.control.Status().Alarms, func(a string) bool {
				return strings.Contains(a, "n2 cannot be powered off (the management controller does not answer)")
			})
		})
		if r.job(id).Status.Attempt != 1 {
			t.Fatal("begun again without a proof")
		}
		r.eventually(time.Minute, "again", func() bool { return r.job(id).Status.Attempt == 2 && r.running(id)() })
		r.eventually(time.Second, "no alarm", func() bool { return len(r.control.Status().Alarms) == 0 })
		if asked.Load() != 4 {
			t.Errorf("asked %d times", asked.Load())
		}
	})
}

func TestThePowerFencesProgramIsHeardAndBounded(t *testing.T) {
	program := filepath.Join(t.TempDir(), "off")
	if err := os.WriteFile(program, []byte(`#!/bin/sh
case $1 in
n1) exit 0 ;;
n2) echo connecting; echo "no route to n2-bmc" >&2; exit 3 ;;
n4) (while echo connected; do sleep 0.1; done) & ;;
*) sleep 100 & wait ;;
esac
`), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := runPowerFence(t.Context(), program, "n1"); err != nil {
		t.Error(err)
	}
	if err := runPowerFence(t.Context(), program, "n4"); err != nil {
		t.Errorf("exit status 0, with a child that keeps the output open: %v", err)
	}
	if err := runPowerFence(t.Context(), program, "n2"); err == nil || !strings.HasSuffix(err.Error(), "exit status 3: no route to n2-bmc") {
		t.Errorf("%v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	began := time.Now()
	if err := runPowerFence(ctx, program, "n3"); err == nil || time.Since(began) > 20*time.Second {
		t.Errorf("%v after %v", err, time.Since(began))
	}
}
