package ledger

import (
	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// keepEvaluation gives a checkpoint that is about to be entered the number and the evaluation that the same save has.
func keepEvaluation(entries []*apiv1.Checkpoint, e *apiv1.Checkpoint) {
	e.VerifiedNumber, e.Evaluation = 0, nil
	at := recovery.Find(entries, e.Path)
	if at < 0 {
		return
	}
	switch known := entries[at]; {
	case known.ManifestHash == e.ManifestHash || isAmended(known, e):
		e.VerifiedNumber, e.Evaluation = known.VerifiedNumber, known.Evaluation
	case known.Evaluation.GetState() == apiv1.CheckpointEvaluation_STATE_WAITING:
		e.Evaluation = known.Evaluation // The review that follows counts it as skipped.
	}
}

// isAmended reports whether only some files of a save have changed, as when an evaluation writes its results there.
func isAmended(known, e *apiv1.Checkpoint) bool {
	mayBeNextSave := e.Step == 0 && e.Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	isRejected := known.Skipped || known.Abandoned
	return known.Step == e.Step && !mayBeNextSave && !isRejected && checkpoint.SameSave(known, e)
}
