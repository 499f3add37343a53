package fsm

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestARestoreWarnsOfWhatItCouldNotKeep(t *testing.T) {
	h := newTwoHistories(t)
	h.takeBackup()
	requeueable, once := h.lost.submit(alice, requeueableSpec()), h.lost.submit(alice, batchSpec())
	h.lost.start(requeueable, h.lost.placement(1, 0, 1))
	h.lost.start(once, h.lost.placement(2, 0, 1))
	spec := batchSpec()
	spec.Array = "1-3"
	array, p := h.lost.submit(alice, spec), h.lost.placement(4, 0, 1)
	h.lost.must(member, &logv1.Place{JobId: array, ArrayIndex: new(uint32(1)), Attempt: 1, PlacementNumber: 1, Placement: p, Partition: "main"})
	element := h.lost.m.s.Element(array, 1).Id
	h.lost.must(member, &logv1.StartAttempt{JobId: element, Fence: h.lost.m.s.Attempt(element, 1).Fence, Prepared: prepared(p)})

	r := h.restore()
	for _, job := range []uint32{requeueable, once, element} {
		r.mustAdopt(h.adoption(job))
	}
	r.finishRestore(false)

	for job, want := range map[uint32]string{requeueable: warnScriptLost, once: "", element: warnElementsLost} {
		if got := r.m.s.Job(job).Status.RestoreWarningMessage; got != want {
			t.Errorf("job %d has the warning %q, want %q", job, got, want)
		}
	}
}

func TestAHeldJobThatMayHaveRunKeepsItsHoldAndGetsAWarning(t *testing.T) {
	h := newTwoHistories(t)
	held := h.lost.submit(alice, batchSpec())
	h.lost.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{held}, Change: &apiv1.UpdateJobRequest_Hold{Hold: true}}})
	h.takeBackup()
	r := h.restore()
	r.finishRestore(false)
	if s := r.m.s.Job(held).Status; s.Held == 0 || s.RestoreHold != apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED || s.RestoreWarningMessage != warnMayHaveRun {
		t.Errorf("the job is %s", text(s))
	}
}

func TestAllowingARequeueEndsTheWarning(t *testing.T) {
	h := newTwoHistories(t)
	h.lost.submit(alice, requeueableSpec()) // the backup has the script
	h.takeBackup()
	job := h.lost.submit(alice, requeueableSpec())
	h.lost.start(job, h.lost.placement(1, 0, 1))
	r, adopt := h.restore(), h.adoption(job)
	adopt.Job.Spec.Partitions = []string{"newer-than-the-backup"}
	r.mustAdopt(adopt)
	if got := r.m.s.Job(job).Status.RestoreWarningMessage; got != warnUnverified {
		t.Fatalf("the warning is %q", got)
	}
	r.must(alice, editOf(t, job, "requeue", "requeue: true"))
	if j := r.check().Job(job); !j.Spec.Requeue || j.Status.RestoreWarningMessage != "" {
		t.Errorf("the job is %s", text(j))
	}
}
