package fsm

import (
	"maps"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/publication"
)

func (r *rig) mustPublish(job uint32, json string) []*apiv1.Revision {
	r.t.Helper()
	if reason := r.publish(job, 0, json); reason != "" {
		r.t.Fatal(reason)
	}
	return r.m.store.LastAttempt(r.m.s.Job(job)).Publications
}

func TestAJobWhoseOutputsARestoreLostDoesNotReleaseItsDependents(t *testing.T) {
	for name, c := range map[string]struct {
		publishesLost, publishesAgain, vanishes, noRequeue bool
		want                                               apiv1.JobState
		hold                                               apiv1.RestoreHold
	}{
		"nothing is lost":                     {want: jobCompleted},
		"nothing is lost, and it publishes":   {publishesAgain: true, want: jobCompleted},
		"nothing is lost, and it has ended":   {vanishes: true, want: jobCompleted},
		"it runs on":                          {publishesLost: true, want: jobPending, hold: holdStarted},
		"it publishes again after the outage": {publishesLost: true, publishesAgain: true, want: jobPending, hold: holdStarted},
		"it has ended":                        {publishesLost: true, vanishes: true, want: jobPending, hold: holdStarted},
		"it cannot be requeued":               {publishesLost: true, noRequeue: true, want: apiv1.JobState_JOB_STATE_NODE_FAIL},
	} {
		t.Run(name, func(t *testing.T) {
			h := newTwoHistories(t)
			spec := batchSpec()
			spec.Requeue = !c.noRequeue
			job := h.lost.submit(alice, spec)
			dependent := h.lost.consumer(job)
			h.lost.start(job, h.lost.placement(1, 0, 1))
			heard := h.lost.mustPublish(job, `{"model":"early"}`)
			h.takeBackup()
			if c.publishesLost {
				heard = h.lost.mustPublish(job, `{"model":"final"}`)
			}

			r := h.restore()
			fence := r.m.store.LastAttempt(r.m.s.Job(job)).Fence
			if c.vanishes {
				end := &logv1.PastAttempt{JobId: job, Fence: fence, ExitCode: proto.Uint32(0), Publications: heard}
				if refusal := r.settle(&logv1.SettleRestore{Step: &logv1.SettleRestore_End{End: end}}); refusal != nil {
					t.Fatal(refusal)
				}
			}
			r.finishRestore(true)
			if c.publishesAgain {
				heard = publication.Merge(heard, r.mustPublish(job, `{"loss":1}`))
			}
			r.report(1, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 0, 0), Publications: heard})
			r.reapEverywhere(job)

			r.expectJob(job, c.want, c.hold)
			isReleased := r.m.s.Job(dependent).Status.Dependency == ""
			if isReleased != (c.want == jobCompleted) {
				t.Errorf("the producer is %v, and its dependent waits for %q", c.want, r.m.s.Job(dependent).Status.Dependency)
			}
		})
	}
}

func TestAnAdoptedJobKeepsItsInputsOrIsNotRequeued(t *testing.T) {
	const published = `{"model":"final"}`
	for name, blobs := range map[string][][]byte{"the node has them": {[]byte(published)}, "they are lost": nil} {
		t.Run(name, func(t *testing.T) {
			h := newTwoHistories(t)
			first := h.lost.submit(alice, batchSpec())
			spec := requeueableSpec()
			spec.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: first}}
			second := h.lost.submit(alice, spec)
			h.takeBackup()
			h.lost.start(first, h.lost.placement(1, 0, 1))
			h.lost.mustPublish(first, published)
			h.lost.endScript(first, 0)
			h.lost.start(second, h.lost.placement(1, 0, 2))

			r := h.restore()
			adopt := h.adoption(second)
			adopt.Blobs = blobs
			r.mustAdopt(adopt)

			isComplete := maps.Equal(r.inputs(second), h.lost.inputs(second))
			if requeue := r.m.s.Job(second).Spec.Requeue; isComplete != (blobs != nil) || requeue != isComplete {
				t.Errorf("the job has the inputs %v, and requeue is %v", r.inputs(second), requeue)
			}
		})
	}
}
