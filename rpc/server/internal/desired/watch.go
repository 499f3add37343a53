package desired

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// orderWatch gives a node its part in an attempt's hang detection.
func orderWatch(d *nodev1.DesiredAttempt, attempt *apiv1.Attempt, node uint32, known *Gangs) {
	awaitsNode := func(r *apiv1.HangReport) bool { return r.GetDeadline() != nil && known.contains(r.Unanswered, node) }
	if awaitsNode(attempt.Hang) {
		d.InspectsHang = attempt.Hang.Number
	}
	watch := attempt.Watch
	if watch == nil || d.Want != nodev1.WorkState_WORK_STATE_RUNNING {
		return
	}
	isSilent := attempt.Inspection != nil || attempt.LastInspection != nil
	otherReports := watch.Reporter != 0 && watch.Reporter != node
	d.Watch = &nodev1.DesiredWatch{
		LastSignTime:      watch.LastSignTime,
		MeasuresWork:      isSilent && !suspension.Holds(attempt.Suspension),
		OtherReportsSteps: otherReports,
		OtherReportsLoss:  otherReports && watch.ReporterHasLoss,
	}
	if d.InspectsHang == 0 && awaitsNode(attempt.Inspection) {
		d.InspectsHang, d.Watch.MayBeSound = attempt.Inspection.Number, true
	}
}
