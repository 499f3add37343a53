package control

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// halfOf returns a --requeue job that leaves half the GPUs of its nodes to another job.
func halfOf(nodes uint32) *apiv1.JobSpec {
	s := training(nodes, 0)
	s.Resources.GpusPerNode = 4
	return s
}

func TestARestartWaitsForOneCallOfThePowerFence(t *testing.T) {
	const timeout = 30 * time.Second
	succeedsAfter := func(delay time.Duration) func(context.Context) error {
		return func(ctx context.Context) error {
			wake.Sleep(ctx, delay)
			return ctx.Err()
		}
	}
	fails := func(context.Context) error { return errors.New("no route to the BMC") }
	withoutRequeue := halfOf(1)
	withoutRequeue.AutomaticRecovery = false
	withoutRequeue.Resources.NodeList = []string{"n1"} // Otherwise it would prepare elsewhere once n1 is silent.

	for _, c := range []struct {
		name  string
		nodes uint32
		// neighbour shares n1 with the job. If isPreparing is set, it has not started.
		neighbour   *apiv1.JobSpec
		isPreparing bool
		fence       func(context.Context) error
		// isOff is whether n1 must be off when the job restarts, and within how long that happens after n1 stops.
		isOff  bool
		within time.Duration
	}{
		{name: "fast fence", nodes: 2, fence: succeedsAfter(time.Second), isOff: true, within: 14 * time.Second},
		{name: "slow fence", nodes: 2, fence: succeedsAfter(20 * time.Second), isOff: true, within: 33 * time.Second},
		{name: "single node", nodes: 1, fence: succeedsAfter(time.Second), isOff: true, within: 20 * time.Second},
		{name: "preparing neighbour", nodes: 2, neighbour: withoutRequeue, isPreparing: true, fence: succeedsAfter(time.Second), isOff: true, within: 14 * time.Second},
		{name: "self-fencing neighbour", nodes: 2, neighbour: halfOf(1), fence: succeedsAfter(time.Second), isOff: true, within: 20 * time.Second},
		{name: "neighbour without requeue", nodes: 2, neighbour: withoutRequeue, fence: succeedsAfter(0), within: 18 * time.Second},
		{name: "failing fence", nodes: 2, fence: fails, within: 18 * time.Second},
		{name: "hanging fence", nodes: 2, fence: succeedsAfter(time.Hour), within: 13*time.Second + timeout},
		{name: "fence that outlasts its timeout", nodes: 2, fence: func(context.Context) error {
			time.Sleep(3 * timeout)
			return errors.New("too late")
		}, within: 18*time.Second + timeout},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, &apiv1.Settings{PowerFence: "/sbin/off", PowerFenceTimeoutS: uint32(timeout.Seconds())}, Faults{})
				defer r.end()
				var isOff atomic.Bool
				r.control.cfg.PowerFence = func(ctx context.Context, _, node string) error {
					err := c.fence(ctx)
					isOff.Store(err == nil && node == "n1")
					return err
				}
				n1 := r.tidy(6)[0]
				id := r.submit(halfOf(c.nodes))
				r.eventually(5*time.Second, "the job runs", r.running(id))
				if c.neighbour != nil {
					n1.lazy.Store(c.isPreparing)
					neighbour := r.submit(c.neighbour)
					time.Sleep(time.Second)
					if a := r.attempts(neighbour)[0]; !liveness.IsLiveOn(a, n1.number) || liveness.RunsOn(a, n1.number) == c.isPreparing {
						t.Fatalf("the neighbour's attempt is %v", a)
					}
				}

				n1.stop()
				r.eventually(c.within, "the job restarts", func() bool { return r.job(id).Status.Attempt == 2 && r.running(id)() })
				if isOff.Load() != c.isOff {
					t.Errorf("at the restart, n1 is off: %v", isOff.Load())
				}
			})
		})
	}
}
