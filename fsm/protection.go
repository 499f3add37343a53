package fsm

import (
	"github.com/muster-hpc/muster/fsm/internal/protection"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ProtectionOf returns what a job would survive, as observed; nil if it asks for no recovery and shows no training.
func ProtectionOf(v *View, job *apiv1.Job) *apiv1.Protection {
	p := protection.Assess(v, job)
	protection.WarnOfOverwriting(p, v.Ledger(job.Id))
	protection.WarnOfNodes(p, v, job)
	return p
}
