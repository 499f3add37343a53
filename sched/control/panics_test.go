package control

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

// panickyObserver panics in the control loop that makes one kind of call: "pass", "grant", "survey", or the key of an alarm.
type panickyObserver struct {
	at    atomic.Value // string
	count atomic.Int64
}

func (o *panickyObserver) reach(call string) {
	if o.at.Load() == call {
		o.count.Add(1)
		panic("planted")
	}
}

func (o *panickyObserver) PassEnded(time.Duration, int, int) { o.reach("pass") }
func (o *panickyObserver) LeasesGranted(int)                 { o.reach("grant") }
func (o *panickyObserver) LeasesSurveyed(int, int)           { o.reach("survey") }
func (o *panickyObserver) AlarmChecked(key string, _ bool)   { o.reach(key) }

func newPanickyRig(t *testing.T) (*rig, *panickyObserver) {
	r, observer := newRig(t, nil, Faults{}), &panickyObserver{}
	r.depose()
	r.expectsPanics, r.control.cfg.Observer = true, observer
	r.lead()
	return r, observer
}

func (r *rig) hasAlarmWith(words ...string) bool {
	return slices.ContainsFunc(r.control.Status().Alarms, func(alarm string) bool {
		return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(alarm, word) })
	})
}

// The alarm "power" is checked under a lock.
func TestALoopThatKeepsPanickingStopsNoOtherAndDoesNotSpin(t *testing.T) {
	for call, part := range map[string]string{"pass": "plan", "survey": "liveness", "power": "power", "rollback": "history", "set aside": "set aside"} {
		synctest.Test(t, func(t *testing.T) {
			r, observer := newPanickyRig(t)
			defer r.end()
			agents := r.tidy(2)
			observer.at.Store(call)
			id := r.submit(spec(1))
			time.Sleep(5 * time.Minute)
			if count := observer.count.Load(); count < 2 || count > 40 {
				t.Errorf("%s: %d panics in 5 minutes", call, count)
			}
			if !r.running(id)() || !r.hasAlarmWith("panic on controller c1", part+" (", "upgrade") || r.hasAlarmWith("job ") {
				t.Errorf("%s: the job is %v, and the alarms are %q", call, r.job(id).Status, r.control.Status().Alarms)
			}
			term, err := r.control.current()
			if err != nil || term.nodes.GrantAge(r.log.View().Node(agents[0].number), time.Now()) > 5*time.Second {
				t.Errorf("%s: no leases are granted (%v)", call, err)
			}

			observer.at.Store("")
			agents[1].stop()
			r.eventually(10*time.Minute, call+": a dead node is lost once the cause is gone", r.down("n2"))
			agents[0].stop()
			r.depose()
			time.Sleep(panicAlarmFor)
			if r.hasAlarmWith("panic") {
				t.Errorf("%s: the alarm stays", call)
			}
		})
	}
}

func TestNoLeaseIsGrantedFromMemoryThatHasSeenAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, observer := newPanickyRig(t)
		defer r.end()
		a := r.cluster(1)[0]
		a.stop()
		time.Sleep(time.Second)
		report := func(sequence uint64) error {
			_, err := r.control.ReportLiveness(t.Context(), []*peerv1.Beat{{Node: a.number, Epoch: a.epoch, Instance: a.instance, Sequence: sequence}})
			return err
		}
		broken, _ := r.control.current()
		observer.at.Store("grant")
		panickedAt := time.Now()
		if err := report(100); !errors.Is(err, ErrNotLeading) {
			t.Errorf("the report that panics: %v", err)
		}
		observer.at.Store("")
		if err := report(101); !errors.Is(err, ErrNotLeading) {
			t.Errorf("the report after it: %v", err)
		}
		time.Sleep(time.Second)
		if fresh, err := r.control.current(); err != nil || fresh.nodes == broken.nodes || fresh.began.Before(panickedAt) {
			t.Fatalf("the memory was not replaced (%v)", err)
		}
		if err := report(102); err != nil {
			t.Error(err)
		}
	})
}

func TestAPanicInAProposalOrInThePowerFenceIsAFailureOfThatCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{PowerFence: "/bin/off"}, Faults{})
		defer r.end()
		r.depose()
		r.expectsPanics, r.control.cfg.PowerFence = true, func(context.Context, string, string) error { panic("planted") }
		r.lead()
		agents := r.tidy(1)
		left := 3
		r.atFaults(func(point string) {
			if point == "before Place" && left > 0 {
				left--
				panic("planted")
			}
		})
		r.eventually(5*time.Second, "the job runs", r.running(r.submit(training(1, 0))))
		agents[0].stop()
		time.Sleep(10 * time.Minute)
		if !r.hasAlarmWith("proposals (", "power (") {
			t.Errorf("alarms: %q", r.control.Status().Alarms)
		}
	})
}
