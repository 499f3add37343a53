package fsm

import (
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file applies JobSpec.time_min_s to placements and requeues. Those need no check of the feature level: below level.NodeRequests the field is 0.

// withPlacedLimit returns the job, not stored yet, with the lowered time limit of a placement.
func withPlacedLimit(p *logv1.Place, job *apiv1.Job) (*apiv1.Job, *apiv1.ErrorDetail) {
	if p.TimeLimitS == 0 {
		return job, nil
	}
	isAllowed := job.Spec.TimeMinS != 0 && p.TimeLimitS >= job.Spec.TimeMinS && p.TimeLimitS <= job.Status.TimeLimitS
	if !isAllowed || p.PlacementNumber != 1 {
		return nil, txn.Refuse("PLACEMENT_UNASKED", txn.JobSubject(job.Id), "the time limit of job %d cannot be lowered to %s", job.Id, txn.FormatDuration(p.TimeLimitS))
	}
	lowered := state.CopyJob(job)
	lowered.Status = state.CopyJobStatus(job.Status)
	lowered.Status.TimeLimitS = p.TimeLimitS
	return lowered, nil
}

// restoreTimeLimit gives a requeued job its whole time limit back. Otherwise one short gap would shorten all its later attempts.
func (m *Machine) restoreTimeLimit(old, job *apiv1.Job) {
	if job.Spec.TimeMinS == 0 || job.Status.TimeUsedS > 0 || job.Status.State != jobPending || old.Status.State == jobPending {
		return
	}
	partition := m.s.Partition(job.Status.Partition)
	if partition == nil {
		return
	}
	limit := admission.TimeLimitIn(job.Spec, partition)
	if most, _ := quota.JobTime(&m.s.View, m.s.Sums().SubjectOf(job)); most != 0 {
		limit = min(limit, most)
	}
	job.Status.TimeLimitS = max(job.Status.TimeLimitS, limit)
}

// TimeMinInReservation returns the minimum time limit of a job whose limit in force is limitS. A job that has asked for no limit, and is too
// long for a reservation that it names, accepts a tenth of that reservation, or an hour if that is less. The planner then gives it the time
// that is left, but no short gap between other jobs.
func TimeMinInReservation(v *View, spec *apiv1.JobSpec, limitS uint32) uint32 {
	const hourS = 3600
	hasOwnLimit := spec.TimeLimitS != 0 && spec.TimeLimitS != state.Unlimited
	if hasOwnLimit || spec.TimeMinS != 0 {
		return spec.TimeMinS
	}
	shortestS := int64(limitS)
	for _, name := range reservations.WantedReservations(spec) {
		if r := v.Entry(state.EntryReservation.Key(name)).GetReservation(); r != nil && !r.Flex {
			shortestS = min(shortestS, admission.TimeLeftIn(v, r, spec))
		}
	}
	if shortestS == int64(limitS) {
		return 0
	}
	return uint32(min(max(shortestS/10, 1), hourS))
}

// setReservation moves spec, which is a copy of a pending job's, into a reservation.
func setReservation(v *View, job *apiv1.Job, spec *apiv1.JobSpec, reservation string) {
	spec.Reservation = reservation
	if v.Level() >= level.FittedMoves {
		spec.TimeMinS = TimeMinInReservation(v, spec, job.Status.TimeLimitS)
	}
}
