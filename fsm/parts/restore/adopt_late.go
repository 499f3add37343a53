package restore

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A restore cannot wait for nodes that it does not know, so their work is adopted also after it is settled. Placement has resumed by
// then. A node with such work therefore reports adoption.Condition, which keeps new work off the node and the job from being released.

// LateAdoptionObstacle says why a running attempt can never be adopted after the last restore was settled; empty if it may be.
func LateAdoptionObstacle(v *state.View, attempt *logv1.PastAttempt) string {
	restore, fence := records.LastRestore(v), attempt.GetFence()
	record := recordOf(v, attempt)
	switch {
	case fence.GetIncarnation() >= restore.GetIncarnation():
		return "its attempt is not from before the restore"
	case record == nil && attempt.GetJobId() <= restore.LastJobId:
		return "the restored state has removed it"
	case record == nil:
		return ""
	}
	status := record.Status
	last := v.Attempt(record.Id, status.Attempt)
	switch {
	case status.State == records.JobCancelled && records.Later(status.EndTime, restore.Time):
		return "it was cancelled after the restore"
	case last.GetFence().GetIncarnation() >= restore.Incarnation:
		return "it was started again after the restore"
	case status.Attempt > fence.GetAttempt(), status.Attempt == fence.GetAttempt() && last.GetStartTime() != nil:
		return fmt.Sprintf("the state has attempt %d already", status.Attempt)
	}
	return ""
}

// adoptLate is adoptAttempt after the restore is settled.
func (m *Manager) adoptLate(restore *logv1.Restore, c *logv1.AdoptAttempt) *apiv1.ErrorDetail {
	if refusal := checkReportedJob(c.GetJob()); refusal != nil {
		return refusal
	}
	attempt := &logv1.PastAttempt{JobId: c.Job.Id, Fence: c.Fence, ArrayJobId: c.Job.Status.ArrayJobId}
	if attempt.ArrayJobId != 0 {
		attempt.ArrayIndex = state.Elements(c.Job).First()
	}
	if obstacle := LateAdoptionObstacle(m.View(), attempt); obstacle != "" {
		return refuseAdoption(c.Job.Id, "%s", obstacle)
	}
	return m.adoptAttempt(restore, c)
}
