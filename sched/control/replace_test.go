package control

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestANodeThatCannotPrepareIsReplacedAndTheJobIsChargedNothing(t *testing.T) {
	for _, failure := range []string{"says so", "never gets ready", "goes silent", "says so to a leader that is deposed"} {
		t.Run(failure, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, &apiv1.Settings{PrepareTimeoutMs: 15_000}, Faults{})
				defer r.end()
				agents := r.cluster(4)
				within := 3 * time.Second
				switch failure {
				case "says so":
					agents[1].broken.Store(true)
				case "never gets ready":
					agents[1].lazy.Store(true)
					within = 20 * time.Second
				case "goes silent":
					agents[1].lazy.Store(true)
					time.Sleep(time.Second)
					agents[1].stop()
					within = 12 * time.Second
				default:
					agents[1].broken.Store(true)
					agents[2].lazy.Store(true) // The old leader waits for it a little.
				}
				for _, a := range agents {
					a.tidy.Store(true)
				}
				id := r.submit(spec(3))
				if failure == "says so to a leader that is deposed" {
					r.eventually(time.Second, "marked", func() bool { return len(r.log.View().Attempt(id, 1).GetUnprepared()) == 1 })
					r.depose()
					time.Sleep(time.Minute)
					agents[2].lazy.Store(false)
					r.lead()
					within = 10 * time.Second
				}
				r.eventually(within, "started", r.running(id))
				a, s := r.log.View().Attempt(id, 1), r.job(id).Status
				charged := 1
				if failure == "goes silent" { // It is marked as that, and is not waited for.
					charged = 0
				}
				if s.Attempt != 1 || s.NodeList != "n[1,4,3]" || a.Fence.Placement != 2 || s.LaunchFailures != 0 || len(a.Unprepared) != charged {
					t.Errorf("job %v, attempt %v", s, a)
				}
				n := r.log.View().NodeByName("n2")
				if n.LaunchFailures != uint32(charged) {
					t.Errorf("node %v", n)
				}
				if failure != "goes silent" {
					r.eventually(5*time.Second, "n2 accounts for it", func() bool { return len(r.log.View().NodeByName("n2").Owners) == 0 })
				}
			})
		})
	}
}

// One node fails every launch and others are fine: no job waits longer than for a replacement, the next ones go elsewhere, and the node
// is drained after its third.
func TestANodeThatFailsEveryLaunchIsDrainedAndHoldsNobodyUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(4)
		for _, a := range agents {
			a.tidy.Store(true)
		}
		agents[0].broken.Store(true)
		for range 5 {
			id := r.submit(spec(2))
			r.eventually(5*time.Second, "started", r.running(id))
			if s := r.job(id).Status; s.Attempt != 1 || s.LaunchFailures != 0 {
				t.Errorf("job %v", s)
			}
			r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{id}}}})
			r.eventually(5*time.Second, "ended", func() bool { return r.job(id).Status.State == apiv1.JobState_JOB_STATE_CANCELLED })
		}
		if places := r.log.count(&logv1.Command_Place{}); places != 6 {
			t.Errorf("%d placements of 5 jobs of which the first met the node", places)
		}
		r.submit(spec(4))
		time.Sleep(time.Minute)
		n := r.log.View().NodeByName("n1")
		if !n.Drain || n.LaunchFailures != 3 || !strings.Contains(n.Reason, "the disk is full") {
			t.Errorf("node %v", n)
		}
	})
}

// Every node fails every launch: after a bounded number of attempts, each of a bounded number of placements, with growing pauses, the
// job is held and says why; then nothing more happens.
func TestAJobThatNoNodeCanPrepareIsHeldAfterABoundedNumberOfAttempts(t *testing.T) {
	for _, how := range []string{"all say so", "none gets ready", "all but one say so"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, &apiv1.Settings{PrepareTimeoutMs: 10_000}, Faults{})
				defer r.end()
				agents := r.cluster(30)
				for _, a := range agents {
					a.tidy.Store(true)
					a.broken.Store(how != "none gets ready")
					a.lazy.Store(true)
				}
				if how == "all but one say so" {
					agents[0].broken.Store(false)
					agents[0].lazy.Store(false)
				}
				id := r.submit(spec(2))
				r.eventually(10*time.Minute, "held", func() bool { return r.job(id).Status.Held == 2 })
				s := r.job(id).Status
				if s.Attempt != 3 || !strings.HasPrefix(s.Sentence, "held after 3 failed launches, the last one: node") {
					t.Errorf("job %v", s)
				}
				places, ends := r.log.count(&logv1.Command_Place{}), r.log.count(&logv1.Command_EndAttempt{})
				want := 3
				if how == "all but one say so" {
					want = 3 * placementsMost
				}
				if places != want || ends != 3 {
					t.Errorf("%d placements, %d ends", places, ends)
				}
				time.Sleep(time.Hour)
				if n := r.log.count(&logv1.Command_Place{}); n != places {
					t.Errorf("%d placements of a held job", n-places)
				}
				if n := r.log.count(&logv1.Command_ExplainJobs{}); n > 20 {
					t.Errorf("%d explanations", n)
				}
			})
		})
	}
}

func TestNoNodeIsChargedIfManyAreLateTogether(t *testing.T) {
	const size = maxBlamedLate + 8
	for _, c := range []struct{ late, free, wantCharged int }{
		{maxBlamedLate + 1, 0, 0}, {maxBlamedLate + 1, size, 0}, {2, 0, 1}, {2, size, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, &apiv1.Settings{PrepareTimeoutMs: 10_000}, Faults{})
			defer r.end()
			for _, a := range r.cluster(size + c.free)[1 : 1+c.late] {
				a.lazy.Store(true)
			}
			id := r.submit(spec(size))
			r.eventually(15*time.Second, "the timeout", func() bool {
				a := r.log.View().Attempt(id, 1)
				return a.GetEndTime() != nil || a.GetFence().GetPlacement() > 1
			})
			charged := 0
			for n := range r.log.View().Nodes() {
				charged += int(n.LaunchFailures)
			}
			if charged != c.wantCharged {
				t.Errorf("%+v: %d nodes were charged", c, charged)
			}
		})
	}
}

func TestAStartThatFitsNoLogEntryHoldsTheJobAndNamesTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		for _, a := range r.cluster(3) {
			a.tidy.Store(true)
		}
		r.log.mu.Lock()
		r.log.isTooLarge = func(cmd *logv1.Command) bool { return len(cmd.GetStartAttempt().GetPrepared()) > 2 }
		r.log.mu.Unlock()
		wide := r.submit(spec(3))
		r.eventually(time.Minute, "held", func() bool { return r.job(wide).Status.Held != 0 })
		if said := r.job(wide).Status.Sentence; !strings.Contains(said, "its 3 nodes exceed the limit of 256 KiB") {
			t.Errorf("the job says %q", said)
		}
		for n := range r.log.View().Nodes() {
			if n.LaunchFailures > 0 {
				t.Errorf("node %s was charged", n.Spec.Name)
			}
		}
		r.eventually(5*time.Second, "a smaller job runs", r.running(r.submit(spec(2))))
	})
}
