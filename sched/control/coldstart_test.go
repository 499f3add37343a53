package control

import (
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// restartCold begins a term as the first leader after a start of the controllers.
func (r *rig) restartCold() {
	r.depose()
	r.control.cfg.Leaderless = func() time.Duration { return time.Hour }
	r.lead()
}

func TestAfterAColdStartNothingIsPlacedOnANodeThatHasNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(3)
		time.Sleep(time.Second)
		agents[2].stop()
		r.restartCold()
		gang := spec(3)
		gang.Requeue = false
		job := r.submit(gang)
		time.Sleep(8 * time.Second)
		if status := r.job(job).Status; status.Attempt != 0 {
			t.Fatalf("before n3 has reported, the job is %v", status)
		}
		if silent := r.control.Silent(); len(silent) != 1 || silent[0].Node != agents[2].number {
			t.Errorf("the nodes that are shown as not responding are %v", silent)
		}
		if _, err := r.join("n3", "next boot", "x"); err != nil {
			t.Fatal(err)
		}
		r.eventually(time.Second, "the job runs", r.running(job))
		if status := r.job(job).Status; status.Attempt != 1 {
			t.Errorf("the job is %v", status)
		}
	})
}

func TestAFailoverWaitsForNoNodeToReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(1)[0].mute.Store(true)
		r.depose()
		r.control.cfg.Leaderless = func() time.Duration { return time.Second }
		r.lead()
		job := r.submit(spec(1))
		r.eventually(50*time.Millisecond, "the job is placed", func() bool { return r.job(job).Status.Attempt == 1 })
	})
}

func TestOnlyANodeThatReportedAfterAColdStartIsChargedAFailure(t *testing.T) {
	for _, c := range []struct{ hasReported, returns bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil, Faults{})
			defer r.end()
			agents := r.cluster(1)
			s := spec(1)
			s.AutomaticRecovery = true
			job := r.submit(s)
			r.eventually(time.Second, "the job runs", r.running(job))
			agents[0].mute.Store(!c.hasReported)
			r.restartCold()
			time.Sleep(4 * time.Second)
			agents[0].stop()
			time.Sleep(8 * time.Second)
			if c.returns {
				if _, err := r.join("n1", "next boot", "x"); err != nil {
					t.Fatal(err)
				}
			}
			r.eventually(2*time.Minute, "the attempt fails", func() bool {
				return r.log.View().Attempt(job, 1).Failure == apiv1.FailureClass_FAILURE_CLASS_HARDWARE
			})
			if faults := r.log.View().Node(1).Faults; (len(faults) > 0) != c.hasReported {
				t.Errorf("%+v: the node has the faults %v", c, faults)
			}
		})
	}
}

// The first leader after an outage may lose the lead before it commits anything. The next one has then been leaderless for a moment only.
func TestATermIsColdIfNoLeaderHasCommittedForALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(1)
		s := spec(1)
		s.AutomaticRecovery = true
		job := r.submit(s)
		r.eventually(time.Second, "the job runs", r.running(job))
		agents[0].stop()
		r.depose()
		lease := liveness.TimingOf(r.log.View()).Lease
		time.Sleep(lease)

		r.control.cfg.Leaderless = func() time.Duration { return time.Second / 2 }
		began := time.Now()
		r.lead()
		if err := r.control.AwaitHistory(t.Context()); err != nil {
			t.Fatal(err)
		}
		if waited := time.Since(began); waited < lease {
			t.Errorf("job ids were given out after %v, although no node was heard", waited)
		}
		time.Sleep(time.Until(began.Add(lease))) // Until then the node's name is kept for its former agent.
		if _, err := r.join("n1", "next boot", "x"); err != nil {
			t.Fatal(err)
		}
		if attempt := r.log.View().Attempt(job, 1); attempt.Failure != apiv1.FailureClass_FAILURE_CLASS_HARDWARE {
			t.Errorf("the attempt is %v", attempt)
		}
		if faults := r.log.View().Node(1).Faults; len(faults) > 0 {
			t.Errorf("the node was charged for the outage: %v", faults)
		}
	})
}

// The controllers may be back within a lease, so that the log has no gap, and hold another election before the nodes
// return.
func TestTheSecondLeaderAfterAShortPowerCutChargesNoNodeForIt(t *testing.T) {
	for _, nodesKeptPower := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil, Faults{})
			defer r.end()
			agents := r.cluster(3)
			s := spec(3)
			s.AutomaticRecovery = true
			job := r.submit(s)
			r.eventually(time.Second, "the job runs", r.running(job))
			for _, agent := range agents {
				agent.mute.Store(!nodesKeptPower)
			}
			time.Sleep(2 * time.Second) // The rig's agents sync every 3 s, so they report a second into the next term.
			r.restartCold()
			time.Sleep(3 * time.Second)

			agents[0].stop()
			r.depose()
			r.control.cfg.Leaderless = func() time.Duration { return time.Second }
			r.lead()
			time.Sleep(liveness.TimingOf(r.log.View()).Lease) // Until then the node's name is kept for its former agent.
			if _, err := r.join("n1", "next boot", "x"); err != nil {
				t.Fatal(err)
			}
			if attempt := r.log.View().Attempt(job, 1); attempt.Failure != apiv1.FailureClass_FAILURE_CLASS_HARDWARE {
				t.Errorf("nodes kept power %t: the attempt is %v", nodesKeptPower, attempt)
			}
			if faults := r.log.View().Node(1).Faults; (len(faults) > 0) != nodesKeptPower {
				t.Errorf("nodes kept power %t: the node has the faults %v", nodesKeptPower, faults)
			}
		})
	}
}
