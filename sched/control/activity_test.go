package control

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestAStragglerIsLoggedOnlyWhenItComesGoesOrChangesMuch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(4)
		job := r.submit(spec(4))
		r.eventually(5*time.Second, "it runs", r.running(job))
		for _, c := range []struct {
			busyUs []uint64
			after  time.Duration
			want   string
		}{
			{[]uint64{100, 150, 0, 0}, time.Hour, "nothing"},
			{[]uint64{100, 104, 99, 100}, time.Hour, "nothing"},
			{[]uint64{100, 106, 99, 100}, time.Hour, "[n2 6]"},
			{[]uint64{100, 104, 99, 100}, time.Hour, "nothing"},
			{[]uint64{100, 150, 99, 100}, time.Second, "nothing"},
			{[]uint64{100, 150, 99, 100}, time.Hour, "[n2 50]"},
			{[]uint64{100, 102, 99, 100}, time.Hour, ""},
		} {
			byNode, got := map[uint32][]*nodev1.Activity{}, "nothing"
			for i, busy := range c.busyUs {
				byNode[uint32(i+1)] = []*nodev1.Activity{{JobId: job, Attempt: 1, BusyUs: busy}}
			}
			for _, observe := range observeAttempts(r.log.View(), byNode, time.Now().Add(c.after)) {
				r.must(&logv1.Command{Op: &logv1.Command_ObserveAttempt{ObserveAttempt: observe}})
				got = ""
				for _, s := range r.job(job).Status.Observations.GetStragglers() {
					got += fmt.Sprintf("[%s %d]", s.Node, s.ExcessPercent)
				}
			}
			if got != c.want {
				t.Errorf("%v after %v: %q is logged, want %q", c.busyUs, c.after, got, c.want)
			}
		}
	})
}
