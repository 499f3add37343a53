package control

import (
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestALaunchWaitsForAsLongAsSomeNodeOpensFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(2)
		opened := func(a *agent, files uint32) {
			a.says.Store(&nodev1.ActualAttempt{Steps: []*nodev1.ActualStep{{OpenedFiles: files}}})
		}
		opened(agents[0], 0) // The file server lets it wait.
		opened(agents[1], 0)
		job := r.submit(spec(2))
		prepares := func() bool { return r.log.View().Attempt(job, 1).State == apiv1.AttemptState_ATTEMPT_STATE_PREPARING }
		for files := range uint32(5) {
			time.Sleep(50 * time.Second)
			opened(agents[1], files+1)
		}
		time.Sleep(55 * time.Second)
		if !prepares() {
			t.Fatalf("the launch was given up while it made progress: %s", r.log.View().Attempt(job, 1).EndSentence)
		}
		time.Sleep(20 * time.Second)
		if prepares() {
			t.Error("the launch goes on although no file was opened for longer than the timeout")
		}
	})
}
