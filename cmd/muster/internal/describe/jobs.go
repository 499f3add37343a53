package describe

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/suspension"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// JobState is the state as people know it: "RUNNING", "COMPLETING" while an ended job is not accounted for.
func JobState(j *apiv1.Job) string {
	state := notation.EnumName(j.Status.GetState())
	switch {
	case suspension.Holds(j.Status.GetSuspension()):
		return "SUSPENDED"
	case !j.Status.GetCompleting() || state == "PENDING":
		return state
	case !HasEnded(j):
		return "COMPLETING"
	}
	return state + "+COMPLETING"
}

// HasEnded tells whether a job has ended for good.
func HasEnded(j *apiv1.Job) bool { return j.Status.GetState() >= apiv1.JobState_JOB_STATE_COMPLETED }

// waitReason is the reason in Slurm's spelling: "Resources", "JobHeldUser".
func waitReason(r apiv1.WaitReason) string {
	if r == apiv1.WaitReason_WAIT_REASON_UNSPECIFIED {
		return ""
	}
	var b strings.Builder
	for word := range strings.SplitSeq(notation.EnumName(r), "_") {
		b.WriteString(word[:1] + strings.ToLower(word[1:]))
	}
	return b.String()
}

// JobReason is the reason and sentence of a job in one cell.
func JobReason(j *apiv1.Job) string {
	reason, sentence := waitReason(j.Status.GetReason()), notation.Printable(cmp.Or(j.Status.GetIntervention().GetMessage(), j.Status.GetSentence()))
	if value.WaitsForStorage(j.Status) {
		reason = value.StorageReason
		if sentence == "" || j.Status.GetReason() == apiv1.WaitReason_WAIT_REASON_BAD_CONSTRAINTS {
			sentence = notation.Printable(j.Status.GetStorageFault().GetMessage())
		}
	}
	switch {
	case sentence == "":
		return reason
	case reason == "":
		return sentence
	}
	return reason + ": " + sentence
}

// StepState is a step's state without the API's prefix.
func StepState(s *apiv1.Step) string {
	return notation.EnumName(s.State)
}

// StepName writes "17.0" or "17.batch".
func StepName(s *apiv1.Step) string { return fmt.Sprintf("%d.%s", s.JobId, record.StepName(s.Id)) }

// RunTime writes for how long a job's last attempt has run, without the time for which it was suspended.
func RunTime(st *apiv1.JobStatus, now time.Time) string {
	elapsed, hasStarted := suspension.JobElapsed(st, st.State, now)
	if !hasStarted {
		return ""
	}
	return Duration(elapsed)
}

// NoticeTimeLeft is the time until the end that was announced, at least 0.
func NoticeTimeLeft(n *apiv1.Notice, now time.Time) time.Duration {
	return max(0, jobreport.NoticeEnd(n).Sub(now))
}

// Notice says when and why a job will be stopped.
func Notice(job uint32, n *apiv1.Notice, now time.Time) string {
	text := fmt.Sprintf("Job %d will be stopped in %d s", job, int(NoticeTimeLeft(n, now)/time.Second))
	if n.Saved {
		text = fmt.Sprintf("Job %d is being stopped: it has committed its final checkpoint", job)
	}
	return text + ": " + notation.Printable(n.Sentence)
}
