package fsm

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// checkRecovering checks what an attempt has for the recovery of its job: nodes are kept only for a job that can use them, and it began from a
// checkpoint of an attempt before it.
func checkRecovering(v *View, job *apiv1.Job, a *apiv1.Attempt) error {
	waits := a.Number == job.Status.Attempt && !records.IsLive(a) && a.FinalState == records.JobPending && job.Status.Held == 0
	switch {
	case a.KeepUntil != nil && !waits:
		return fmt.Errorf("it is %s and keeps nodes until %v for a job that is not waiting to restart", a.State, a.KeepUntil.AsTime())
	case len(a.Kept) > 0 && a.KeepUntil == nil && !records.IsLive(a):
		return fmt.Errorf("it has ended and has %d nodes for ever", len(a.Kept))
	case diagnosis.IsOpen(a.Diagnosis) && (!waits || a.State != records.AttemptEnding):
		return fmt.Errorf("it is %s, and its diagnosis is open", a.State)
	case a.PairSearch != nil && !diagnosis.IsOpen(a.Diagnosis):
		return fmt.Errorf("it is in round %d of a search in pairs, and has no open diagnosis", a.PairSearch.Round)
	case len(a.UndiagnosedSteps) > 0 && a.State != records.AttemptRunning:
		return fmt.Errorf("it is %s, and the diagnoses of steps %v are open", a.State, a.UndiagnosedSteps)
	case a.Resume != nil && (a.StartTime == nil || a.Resume.Attempt >= a.Number):
		return fmt.Errorf("it resumes from %s, which attempt %d wrote", a.Resume.Path, a.Resume.Attempt)
	case a.LocalResume != nil && (a.StartTime == nil || a.LocalResume.Attempt >= a.Number):
		return fmt.Errorf("it resumes from a local checkpoint of attempt %d", a.LocalResume.Attempt)
	}
	for _, l := range a.Kept {
		if slices.Contains(a.Unaccounted, l.Node) {
			return fmt.Errorf("node %d is kept, and has not confirmed its cleanup", l.Node)
		}
		if n := v.Node(l.Node); records.IsLive(a) && slices.Contains(records.NodesOf(a.Placement), l.Node) {
			return fmt.Errorf("it runs on its spare node %s", n.Spec.Name)
		}
	}
	return nil
}

// checkBudget checks that a job's restarts are those of its attempts: a budget that forgets lets it begin again for ever.
func checkBudget(job *apiv1.Job, attempts []*apiv1.Attempt) error {
	s := job.Status
	var counted uint32
	for _, c := range s.RestartsByClass {
		counted += c.Count
	}
	var started uint32
	for _, a := range attempts {
		if a.StartTime != nil {
			started++
		}
	}
	switch {
	case counted > s.Restarts:
		return fmt.Errorf("it restarted %d times, and %d times by class", s.Restarts, counted)
	case s.StalledRestarts > started:
		return fmt.Errorf("%d of its attempts were started, and %d restarts in a row made no progress", started, s.StalledRestarts)
	case s.Ahead && state.Ended(s.State):
		return fmt.Errorf("it has ended and is ahead of those that wait")
	default:
		return nil
	}
}

// checkLedger checks a job's checkpoints: one entry for a path, written by an attempt that ran, and not more than a ledger may have.
func checkLedger(v *View, job *apiv1.Job) error {
	ledger := v.Ledger(job.Id)
	pinned := 0
	paths := make(map[string]bool, len(ledger))
	for _, c := range ledger {
		writer := v.Attempt(job.Id, c.Fence.Attempt)
		switch {
		case paths[c.Path]:
			return fmt.Errorf("its ledger has two entries for %s", c.Path)
		case c.Fence.Attempt != 0 && writer.GetStartTime() == nil:
			return fmt.Errorf("the checkpoint %s was written by attempt %d, which never began", c.Path, c.Fence.Attempt)
		case c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNSPECIFIED:
			return fmt.Errorf("nobody knows whether the checkpoint %s is complete", c.Path)
		}
		paths[c.Path] = true
		if c.Pinned {
			pinned++
		}
	}
	if len(ledger) > recovery.MaxEntries || pinned > recovery.MaxPinned {
		return fmt.Errorf("its ledger has %d entries, %d of them pinned", len(ledger), pinned)
	}
	return nil
}
