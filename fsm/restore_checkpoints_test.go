package fsm

import (
	"fmt"
	"testing"

	"github.com/muster-hpc/muster/fsm/parts/restore"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// commitStep commits a checkpoint of a job's running attempt, and returns its entry.
func (r *rig) commitStep(job uint32, step uint64) *apiv1.Checkpoint {
	r.t.Helper()
	path := fmt.Sprint("/ckpt/step-", step)
	r.must(alice, &logv1.CommitCheckpoint{Checkpoint: &apiv1.Checkpoint{
		JobId: job, Fence: r.m.store.LastAttempt(r.m.s.Job(job)).Fence, Step: step, Path: path, ManifestHash: hashOf([]byte(path)),
	}})
	ledger := r.m.s.Ledger(job)
	return ledger[recovery.Find(ledger, path)]
}

func TestAJobResumesFromACommitThatARestoreHadLost(t *testing.T) {
	for name, c := range map[string]struct {
		isAdopted, commitsAgain bool
		wantStep                uint64
	}{
		"it has ended and is held": {wantStep: 200},
		"it is adopted":            {isAdopted: true, wantStep: 200},
		"it has committed since":   {isAdopted: true, commitsAgain: true, wantStep: 300},
	} {
		t.Run(name, func(t *testing.T) {
			h := newTwoHistories(t)
			job := h.lost.submit(alice, requeueableSpec())
			h.takeBackup()
			h.lost.start(job, h.lost.placement(1, 0, 1))
			past := &logv1.PastAttempt{JobId: job, Fence: h.adoption(job).Fence, Committed: h.lost.commitStep(job, 200)}

			r := h.restore()
			if c.isAdopted {
				r.mustAdopt(h.adoption(job))
			}
			if c.commitsAgain {
				r.commitStep(job, 300)
			}
			if refusal := r.settle(&logv1.SettleRestore{Step: &logv1.SettleRestore_Recommit{Recommit: past}}); refusal != nil {
				t.Fatal(refusal)
			}

			if got := recovery.Newest(r.m.s.Ledger(job)).GetStep(); got != c.wantStep {
				t.Errorf("the job would resume from step %d, want %d", got, c.wantStep)
			}
			if v := r.check(); restore.IsLostCommit(v, records.LastRestore(v), past) {
				t.Error("the leader would propose the commit for ever")
			}
		})
	}
}
