package state

import logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

// Terms returns where the most recent leader terms began, oldest first.
func (v *View) Terms() []*logv1.TermStart { return v.terms }

// Rollback returns the last time that the state was found to have gone back; nil if it never was.
func (v *View) Rollback() *logv1.Rollback { return v.rollback }

// SetTerms replaces the terms. The list belongs to the state from then on.
func (s *State) SetTerms(terms []*logv1.TermStart) { s.terms = terms }

// SetRollback replaces the record of the last rollback.
func (s *State) SetRollback(rollback *logv1.Rollback) { s.rollback = rollback }

// Outage returns the last outage of the control plane; nil if none is known.
func (v *View) Outage() *logv1.Outage { return v.outage }

// FormerLease returns the lease from before the settings were last shortened; nil if they never were.
func (v *View) FormerLease() *logv1.FormerLease { return v.formerLease }

// SetFormerLease replaces that record.
func (s *State) SetFormerLease(lease *logv1.FormerLease) { s.formerLease = lease }

// SetOutage replaces the record of the last outage.
func (s *State) SetOutage(outage *logv1.Outage) { s.outage = outage }
