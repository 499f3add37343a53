// Package permit is where Apply asks whether a finding may lead to its action. It records each answer with the attempt,
// so the owner sees what Muster has done, and what it would have done.
//
// Invariant: nothing is recorded for a job without a stored policy, and no job has one below level.Policies.
//
// Package policy has the rules. This package never takes an action itself.
package permit

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// Action records a finding of an attempt, and reports whether its action is to be taken. It returns the attempt as it
// is stored afterwards, on which the caller must go on.
func Action(tx txn.Tx, a *apiv1.Attempt, kind apiv1.FindingKind, evidence string) (*apiv1.Attempt, bool) {
	spec := tx.State.Job(a.JobId).Spec
	response, stored := policy.ResponseTo(spec, kind), tx.State.Attempt(a.JobId, a.Number)
	isRecorded := spec.Recovery.GetPolicy() != nil && response != policy.Off
	if !isRecorded || has(stored, kind, response) {
		return stored, response == policy.Act
	}
	evidence = strings.ToValidUTF8(evidence[:min(len(evidence), bounds.MaxNameBytes)], "")
	next := state.CopyAttempt(stored)
	next.Findings = append(slices.Clone(stored.Findings), &apiv1.Finding{Kind: kind, Response: response, Time: tx.Now(), Message: evidence})
	next.Revision = tx.Revision
	tx.State.PutAttempt(next)
	return next, response == policy.Act
}

// For returns Action for code that only decides. Its caller must read the attempt anew before it changes that.
func For(tx txn.Tx, a *apiv1.Attempt) func(kind apiv1.FindingKind, evidence string) bool {
	return func(kind apiv1.FindingKind, evidence string) bool {
		_, mayAct := Action(tx, a, kind, evidence)
		return mayAct
	}
}

// IsDue reports whether another finding of a kind would change anything: it would be acted on, or be the first warning.
func IsDue(spec *apiv1.JobSpec, a *apiv1.Attempt, kind apiv1.FindingKind) bool {
	return policy.Acts(spec, kind) || policy.Watches(spec, kind) && !has(a, kind, policy.Warn)
}

// TakeReport records what an agent has done to the files of an attempt, which may be nil, or would have done.
func TakeReport(tx txn.Tx, a *apiv1.Attempt, found *apiv1.Finding) {
	isAboutFiles := slices.Contains([]apiv1.FindingKind{policy.BadSave, policy.StalePointer, policy.OldSave}, found.GetKind())
	if a != nil && isAboutFiles {
		Action(tx, a, found.Kind, found.Message)
	}
}

func has(a *apiv1.Attempt, kind apiv1.FindingKind, response apiv1.Response) bool {
	return slices.ContainsFunc(a.Findings, func(f *apiv1.Finding) bool { return f.Kind == kind && f.Response == response })
}
