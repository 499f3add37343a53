package jobreport

import (
	"fmt"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// SaveState is whether a checkpoint can be resumed from, what else is to be known of it, and why it is not complete.
func SaveState(e *apiv1.Checkpoint, resume bool) string {
	words := []string{notation.EnumWord(e.Verdict)}
	if IsEarlierSave(e) {
		words = []string{"replaced"}
	}
	for _, mark := range []struct {
		set  bool
		word string
	}{{e.Torn, "torn"}, {e.Pruned, "removed"}, {e.Pinned, "pinned"}, {e.Regressed, "older step again"},
		{e.WeightsOnly, "weights only"}, {e.Excluded, "not resumed from"}, {e.Skipped, "skipped"}, {e.Abandoned, "abandoned"},
		{e.AsidePath != "", "set aside"}, {e.Restored, "restored"}, {resume, "resume"}} {
		if mark.set {
			words = append(words, mark.word)
		}
	}
	words = append(words, describeWeights(e)...)
	if e.Evaluation != nil {
		words = append(words, EvaluationState(e.Evaluation))
	}
	if origin := originText(e); origin != "" {
		words = append(words, origin)
	}
	text := strings.Join(words, ", ")
	for _, why := range []string{e.SkipMessage, e.Reason, e.AsideMessage, describeFailedCopy(e)} {
		if why != "" {
			text += " (" + why + ")"
		}
	}
	return text
}

// originText says which other job has to do with a checkpoint; "" if none has.
func originText(e *apiv1.Checkpoint) string {
	isForeign := e.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN
	isGuess := e.OtherJobId != 0 && e.OtherJobId == e.RivalJobId && !e.RivalDeclares // It is only the first of the jobs that ran then.
	switch {
	case isForeign && e.OtherJobId == 0:
		return "older than the job"
	case isForeign && isGuess:
		return "of another job"
	case isForeign:
		return fmt.Sprintf("of job %d", e.OtherJobId)
	case e.Shared:
		return fmt.Sprintf("shared with job %d", e.OtherJobId)
	case e.Excluded && isGuess:
		return "possibly of another job"
	case e.Excluded && e.OtherJobId != 0:
		return fmt.Sprintf("possibly of job %d", e.OtherJobId)
	}
	return ""
}

// describeWeights says what is known about a divergence before a checkpoint, if anything.
func describeWeights(e *apiv1.Checkpoint) []string {
	switch {
	case e.Pruned || e.Torn:
	case e.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN:
		return []string{"diverged"}
	case e.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE:
		return []string{"weights sampled"}
	case e.FiniteLossFollowed:
		return []string{"finite loss"}
	}
	return nil
}

// EvaluationState says what became of a checkpoint that was due for an evaluation.
func EvaluationState(e *apiv1.CheckpointEvaluation) string {
	switch message := e.Message; e.State {
	case apiv1.CheckpointEvaluation_STATE_WAITING:
		return fmt.Sprintf("pinned for an evaluation that waits (%s)", message)
	case apiv1.CheckpointEvaluation_STATE_ACTIVE:
		return fmt.Sprintf("pinned for evaluation job %d", e.JobId)
	case apiv1.CheckpointEvaluation_STATE_ENDED:
		return fmt.Sprintf("evaluation job %d %s", e.JobId, message)
	default:
		return fmt.Sprintf("not evaluated (%s)", message)
	}
}

// IsEarlierSave reports whether an entry stands for one of Checkpoint.earlier_saves.
func IsEarlierSave(e *apiv1.Checkpoint) bool {
	return e.AsidePath != "" && e.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNSPECIFIED
}

func describeFailedCopy(e *apiv1.Checkpoint) string {
	if e.KeptCopy.GetAsidePath() != "" {
		return ""
	}
	return e.KeptCopy.GetMessage()
}
