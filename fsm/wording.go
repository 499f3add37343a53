package fsm

import (
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/wording"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// standardText returns a frozen message in standard terms, at the levels whose digest leaves text out.
func (m *Machine) standardText(message string) string {
	if m.s.Level() < level.DigestWithoutText {
		return message
	}
	return wording.Standard(message)
}

// standardizeResult applies standardText to every refusal and warning of a result.
func (m *Machine) standardizeResult(result *logv1.Result) {
	result.Refusal = m.standardRefusal(result.Refusal)
	for i, refusal := range result.Refusals {
		result.Refusals[i] = m.standardRefusal(refusal)
	}
	for _, submitted := range result.Submitted {
		submitted.Refusal = m.standardRefusal(submitted.Refusal)
		for i, warning := range submitted.Warnings {
			submitted.Warnings[i] = m.standardText(warning)
		}
	}
}

func (m *Machine) standardRefusal(refusal *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	return standardRefusalAt(m.s.Level(), refusal)
}

// standardRefusalAt returns a reworded copy, because several results may share one refusal.
func standardRefusalAt(featureLevel uint32, refusal *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	if featureLevel < level.DigestWithoutText {
		return refusal
	}
	message := wording.Standard(refusal.GetSentence())
	if message == refusal.GetSentence() {
		return refusal
	}
	reworded := proto.CloneOf(refusal)
	reworded.Sentence = message
	return reworded
}

// ValidateSpec says what is wrong with a specification whatever is free at the moment, or returns nil; and what its user should
// know although it is accepted.
func ValidateSpec(v *View, spec *apiv1.JobSpec, owner *apiv1.Principal) (*apiv1.ErrorDetail, []string) {
	refusal, warnings := admission.ValidateSpec(v, spec, owner)
	return standardRefusalAt(v.Level(), refusal), warnings
}
