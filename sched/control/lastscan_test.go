package control

import (
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// An older agent never reports a pending scan, and a job must restart there too.
func TestARestartWithAnEmptyLedgerWaitsOnlyForAScanThatIsPending(t *testing.T) {
	for _, reportsScans := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil, Faults{})
			defer r.end()
			agents := r.tidy(6)
			s := training(2, 0)
			s.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/ckpt"}}
			id := r.submit(s)
			r.eventually(5*time.Second, "runs", r.running(id))
			setScanning := func(scanning bool) {
				for _, a := range agents {
					a.scanning.Store(scanning)
				}
			}
			setScanning(reportsScans)
			agents[0].stop()
			r.eventually(30*time.Second, "the first attempt is cleaned up", func() bool {
				return r.log.View().Attempt(id, 1).State == apiv1.AttemptState_ATTEMPT_STATE_ENDED
			})
			time.Sleep(10 * time.Second)
			if started := r.running(id)(); started == reportsScans {
				t.Fatalf("scan pending: %t, restarted: %t", reportsScans, started)
			}
			setScanning(false)
			r.eventually(5*time.Second, "the second attempt runs", func() bool { return r.job(id).Status.Attempt == 2 && r.running(id)() })
		})
	}
}
