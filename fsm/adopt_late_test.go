package fsm

import (
	"testing"
	"time"

	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func (r *rig) reportAwaitingAdoption(number uint32) {
	r.t.Helper()
	n := r.m.s.Node(number)
	condition := adoption.Condition("adoption", n.Spec.Cpus, nil, r.stamp().AsTime().Add(time.Hour))
	r.must(agentOf(n.Spec.Name), &logv1.ReportHealth{Node: number, Epoch: n.Epoch, Instance: n.Instance, Conditions: []*apiv1.Condition{condition}})
	r.check()
}

func releaseOfJob(job uint32) *logv1.UpdateJobs {
	return &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Hold{}}}
}

func TestWorkIsAdoptedAfterTheRestoreIsSettledEvenIfItsDevicesWereJustGivenAway(t *testing.T) {
	h := newTwoHistories(t)
	h.takeBackup()
	job := h.lost.submit(alice, batchSpec())
	h.lost.start(job, h.lost.placement(8, 0, 1))
	r := h.restore()
	r.finishRestore(true)
	fresh := r.submit(bob, batchSpec())
	if reason := r.tryToPlace(fresh, 1); reason != "" {
		t.Fatal(reason)
	}
	r.reportAwaitingAdoption(1)
	r.reapEverywhere(fresh)
	r.mustAdopt(h.adoption(job))
	r.expectJob(job, jobRunning, 0)
	r.expectJob(fresh, jobPending, 0)
}

func TestAJobThatAwaitsAdoptionIsNotReleased(t *testing.T) {
	h := newTwoHistories(t)
	job := h.lost.submit(alice, batchSpec())
	h.takeBackup()
	fence := h.lost.start(job, h.lost.placement(1, 0, 1))
	r := h.restore()
	r.finishRestore(true, &logv1.PastAttempt{JobId: job, Fence: fence})
	r.reportAwaitingAdoption(1)
	r.do(alice, releaseOfJob(job))
	r.expectJob(job, jobPending, holdStarted)
	r.mustAdopt(h.adoption(job))
	r.expectJob(job, jobRunning, 0)
}

func TestAJobThatRanAgainAfterTheRestoreIsNotAdopted(t *testing.T) {
	h := newTwoHistories(t)
	job := h.lost.submit(alice, requeueableSpec())
	h.takeBackup()
	h.lost.start(job, h.lost.placement(1, 0, 1))
	adopt := h.adoption(job)
	adopt.Fence.Attempt = 3
	r := h.restore()
	r.finishRestore(true)
	r.start(job, r.placement(1, 0, 2))
	r.endScript(job, 0)
	if r.adopt(adopt) == nil {
		t.Fatal("a job that has completed since the restore runs again")
	}
}
