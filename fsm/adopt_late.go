package fsm

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A restore cannot wait for nodes that it does not know, so their work is adopted also after it is settled. Placement has resumed by
// then. A node with such work therefore reports adoption.Condition, which keeps new work off the node and the job from being released.

// NodesAwaitingAdoption returns the nodes that run work from before the last restore which the state lacks.
func NodesAwaitingAdoption(v *View) []*apiv1.Node {
	if records.LastRestore(v) == nil {
		return nil
	}
	var nodes []*apiv1.Node
	for n := range v.AilingNodes() {
		isDeclaredDown := n.State != nodeUp && !n.LostOnSilence
		if adoption.Find(n) != nil && !isDeclaredDown {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// LateAdoptionObstacle says why a running attempt can never be adopted after the last restore was settled; empty if it may be.
func LateAdoptionObstacle(v *View, attempt *logv1.PastAttempt) string {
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
	case status.State == jobCancelled && records.Later(status.EndTime, restore.Time):
		return "it was cancelled after the restore"
	case last.GetFence().GetIncarnation() >= restore.Incarnation:
		return "it was started again after the restore"
	case status.Attempt > fence.GetAttempt(), status.Attempt == fence.GetAttempt() && last.GetStartTime() != nil:
		return fmt.Sprintf("the state has attempt %d already", status.Attempt)
	}
	return ""
}

// adoptLate is adoptAttempt after the restore is settled.
func (m *Machine) adoptLate(restore *logv1.Restore, c *logv1.AdoptAttempt) *apiv1.ErrorDetail {
	if refusal := checkReportedJob(c.GetJob()); refusal != nil {
		return refusal
	}
	attempt := &logv1.PastAttempt{JobId: c.Job.Id, Fence: c.Fence, ArrayJobId: c.Job.Status.ArrayJobId}
	if attempt.ArrayJobId != 0 {
		attempt.ArrayIndex = state.Elements(c.Job).First()
	}
	if obstacle := LateAdoptionObstacle(&m.s.View, attempt); obstacle != "" {
		return refuseAdoption(c.Job.Id, "%s", obstacle)
	}
	return m.adoptAttempt(restore, c)
}

// takeBackLaunches requeues what was placed on a node between its join and its report of work that awaits adoption.
func (m *Machine) takeBackLaunches(n *apiv1.Node) {
	if records.LastRestore(&m.s.View) == nil || adoption.Find(n) == nil {
		return
	}
	for _, owner := range slices.Clone(m.s.Node(n.Number).Owners) {
		if a := m.s.Attempt(state.UnpackAttempt(owner)); a.GetState() == attemptPreparing {
			m.finishAttempt(a, ending{class: classRequeued, sentence: "node " + n.Spec.Name + " runs jobs from before the restore"})
		}
	}
}

// checkNotAwaitingAdoption refuses the release of a job that may still run on a node.
func checkNotAwaitingAdoption(v *View, job *apiv1.Job) *apiv1.ErrorDetail {
	if job.Status.RestoreHold != holdStarted {
		return nil
	}
	nodes := NodesAwaitingAdoption(v)
	if len(nodes) == 0 {
		return nil
	}
	return txn.Refuse("RESTORE_OPEN", txn.JobSubject(job.Id), "job %d may still run: node %s keeps jobs from before the restore until they are adopted, "+
		"or until %s; wait, or cancel the job", job.Id, nodes[0].Spec.Name, adoption.Find(nodes[0]).Expires.AsTime().Format(time.RFC3339))
}
