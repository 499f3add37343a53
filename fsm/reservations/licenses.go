package reservations

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// maxLicenses bounds the licences of one reservation, which are parsed at each check.
const maxLicenses = 64

func unitsIn(r *apiv1.Reservation, license string) uint64 {
	for _, entry := range r.Licenses {
		if name, count := notation.CutLicense(entry); name == license {
			return uint64(count)
		}
	}
	return 0
}

// reserving returns the reservations that have units of a licence, except the named one.
func reserving(v *state.View, license, except string) (all []*apiv1.Reservation) {
	for e := range v.Entries(state.EntryReservation) {
		if r := e.GetReservation(); r.Name != except && unitsIn(r, license) > 0 {
			all = append(all, r)
		}
	}
	return all
}

// takenAt returns the units of a licence that some reservations have at a time, or that jobs hold beside them. counts selects the jobs.
func takenAt(v *state.View, license string, reservations []*apiv1.Reservation, at int64, counts func(*apiv1.Attempt) bool) (units uint64) {
	usedIn := map[string]uint64{} // only looked up
	for a := range v.LiveAttempts() {
		if isOver := at > v.Now().Seconds && (!records.IsLive(a) || endOfRun(a) <= at); isOver || !counts(a) {
			continue
		}
		for _, l := range v.Job(a.JobId).Spec.Resources.GetLicenses() {
			if l.Name == license {
				units += uint64(l.Count)
				usedIn[a.Reservation] += uint64(l.Count)
			}
		}
	}
	for _, r := range reservations {
		if reserved := unitsIn(r, license); reserve.Meets(r, reserve.Span{Begin: at, End: at + 1}) {
			units += reserved - min(reserved, usedIn[r.Name])
		}
	}
	return units
}

// checkLicenses checks that the cluster can give a reservation its licences.
func (h *honour) checkLicenses() *apiv1.ErrorDetail {
	r, subject := h.r, "reservation "+h.r.Name
	if len(r.Licenses) > maxLicenses {
		return txn.Refuse("RESERVATION_INVALID", subject, "reservation %s has %d licences; at most %d are possible", r.Name, len(r.Licenses), maxLicenses)
	}
	var seen []string
	for _, entry := range r.Licenses {
		name, count := notation.CutLicense(entry)
		q, known := quota.Licence(h.v, name)
		if !known || count == 0 || slices.Contains(seen, name) {
			return txn.Refuse("LICENSE_INVALID", subject, "%.100q is no licence of the cluster, or is there twice; write NAME:COUNT, and see `scontrol show licenses`", entry)
		}
		seen = append(seen, name)
		hadThem := h.old != nil && unitsIn(h.old, name) >= uint64(count) && h.old.StartTime.Seconds <= h.begin
		others := reserving(h.v, name, r.Name)
		counts := func(a *apiv1.Attempt) bool { return !r.IgnoreJobs && !hadThem && a.Reservation != r.Name }
		taken := takenAt(h.v, name, others, h.begin, counts)
		reservedLater := uint64(0)
		for _, other := range others {
			if reserve.Clash(other, r, h.now) {
				reservedLater += unitsIn(other, name)
			}
		}
		if free := q.Units - min(q.Units, max(taken, reservedLater)); uint64(count) > free {
			return txn.Refuse("RESERVATION_IMPOSSIBLE", subject, "reservation %s asks for %d units of licence %s; jobs and other reservations leave %d of %d from %s on",
				r.Name, count, name, free, q.Units, txn.FormatTime(h.begin))
		}
	}
	return nil
}

// CheckLicenses says why a job may not have its licences beside the reservations. A nil Scope allows all.
func (c *Scope) CheckLicenses(job *apiv1.Job) *apiv1.ErrorDetail {
	if c == nil {
		return nil
	}
	for _, l := range job.Spec.Resources.GetLicenses() {
		others := reserving(c.v, l.Name, c.in.GetName())
		q, _ := quota.Licence(c.v, l.Name)
		for _, r := range others {
			span, _ := reserve.At(r, c.run.Begin)
			isOther := func(a *apiv1.Attempt) bool { return a.JobId != job.Id }
			if reserve.Meets(r, c.run) && takenAt(c.v, l.Name, others, max(span.Begin, c.run.Begin), isOther)+uint64(l.Count) > q.Units {
				return txn.Refuse("QUOTA_REACHED", txn.JobSubject(job.Id), "job %d would hold units of licence %s that reservation %s has", job.Id, l.Name, r.Name)
			}
		}
	}
	return nil
}
