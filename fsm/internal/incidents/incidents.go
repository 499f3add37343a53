// Package incidents records failures and repairs for the report of failures.
//
// Invariant: there are at most state.MaxIncidents records; the oldest go first. A failure may have several records, one for its node
// and one for each job, which the report merges. Package fsm calls it. No decision depends on a record.
package incidents

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/repair"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/policy"
)

func keyOf(at *timestamppb.Timestamp, subject string) string {
	return state.EntryIncident.Key(fmt.Sprintf("%012d.%09d/%s", at.Seconds, at.Nanos, subject))
}

func put(tx txn.Tx, subject string, i *apiv1.Incident) {
	if tx.State.Level() < level.Incidents {
		return
	}
	tx.State.PutEntry(&logv1.Entry{Key: keyOf(i.Time, subject), Revision: tx.Revision, Item: &logv1.Entry_Incident{Incident: i}})
	if tx.State.IncidentCount() <= state.MaxIncidents {
		return
	}
	var oldest *logv1.Entry
	for oldest = range tx.State.Entries(state.EntryIncident) {
		break
	}
	tx.State.RemoveEntry(oldest.Key)
}

// RecordOfNode records what has happened to a node.
func RecordOfNode(tx txn.Tx, kind apiv1.Incident_Kind, n *apiv1.Node, f repair.Fault) {
	put(tx, fmt.Sprintf("node/%d/%d", n.Number, kind), &apiv1.Incident{
		Kind: kind, Time: tx.Now(), Cause: f.Name, Message: f.Message, Nodes: []string{n.Spec.Name},
	})
}

// RecordNewFaults records that a node has fallen silent, or has a new failed condition. old is nil for a new node.
func RecordNewFaults(tx txn.Tx, old, n *apiv1.Node) {
	if repair.Drains(n.Repair) { // It is known to be faulty, and a repair may switch it off.
		return
	}
	if n.LostOnSilence && !old.GetLostOnSilence() {
		RecordOfNode(tx, apiv1.Incident_KIND_FAILURE, n, repair.Fault{Name: repair.FaultDown, Message: "not responding"})
	}
	for _, f := range repair.FailedConditions(n) {
		if !slices.ContainsFunc(repair.FailedConditions(old), func(known repair.Fault) bool { return known.Name == f.Name }) {
			RecordOfNode(tx, apiv1.Incident_KIND_FAILURE, n, f)
		}
	}
}

// RecordAttempt records the failure of an attempt whose class is final. A program's own failures count only for a run of several
// nodes under --auto-resume: those of small jobs would push the cluster's failures out.
func RecordAttempt(tx txn.Tx, a *apiv1.Attempt) {
	job, isOfCluster := tx.State.Job(a.JobId), false
	switch a.Failure {
	case apiv1.FailureClass_FAILURE_CLASS_HARDWARE, apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE:
		isOfCluster = true
	case apiv1.FailureClass_FAILURE_CLASS_HANG, apiv1.FailureClass_FAILURE_CLASS_USER_CODE, apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY:
	default:
		return
	}
	blamesNode := len(a.Diagnosis.GetBlamedNodes()) > 0 && !isUnconfirmed(tx.View(), a.Diagnosis)
	isLongRun := policy.Acts(job.Spec, policy.Crash) && len(a.Placement.Epochs) > 1
	if a.StartTime == nil || !isOfCluster && !isLongRun && !blamesNode {
		return
	}
	d := cmp.Or(a.Diagnosis, &apiv1.Diagnosis{Failure: a.Failure, CauseMessage: a.EndSentence})
	i := describe(tx.View(), a.JobId, a.EndTime, d, a.FaultNode)
	var saved *apiv1.ResumePoint
	if candidates := checkpoint.Candidates(tx.State.Ledger(a.JobId), job.Spec.Checkpoint); len(candidates) > 0 {
		saved = checkpoint.Point(candidates[0])
	}
	i.LostGpuS = lostBy(a, saved, a.EndTime)
	put(tx, subjectOf(a), i)
}

func subjectOf(a *apiv1.Attempt) string { return fmt.Sprintf("job/%d.%d", a.JobId, a.Number) }

// RecordRestart corrects the loss of a failed attempt, now that the job's next one has started. The time in between is lost too if
// the job has kept its nodes.
func RecordRestart(tx txn.Tx, failed, next *apiv1.Attempt) {
	if failed.GetEndTime() == nil {
		return
	}
	i := proto.CloneOf(tx.State.Entry(keyOf(failed.EndTime, subjectOf(failed))).GetIncident())
	if i == nil {
		return
	}
	until := failed.EndTime
	if failed.Action == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE {
		until = next.StartTime
	}
	i.LostGpuS = lostBy(failed, cmp.Or(next.LocalResume, next.Resume), until)
	put(tx, subjectOf(failed), i)
}

// RecordGroup records the failure of a replica group. The other groups keep its work, so it loses the time since its last progress.
func RecordGroup(tx txn.Tx, step *apiv1.Step, d *apiv1.Diagnosis) {
	if d.Failure == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION {
		return
	}
	i := describe(tx.View(), step.JobId, tx.Now(), d, "")
	i.LostGpuS = gpuSeconds(step.Placement, cmp.Or(step.Progress.GetLastTime(), step.EndTime, tx.Now()), tx.Now())
	put(tx, subjectOfGroup(step.JobId, step.Attempt, step.Id), i)
}

func subjectOfGroup(job, attempt, step uint32) string {
	return fmt.Sprintf("job/%d.%d.%d", job, attempt, step)
}

// isUnconfirmed reports whether a diagnosis blames nodes against which nothing counts before ConfirmSuspect.
func isUnconfirmed(v *state.View, d *apiv1.Diagnosis) bool {
	return d.Remedy == apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT && v.Level() >= level.ConfirmedSuspects
}

// ConfirmSuspect names a node in the record of the failure that made it a suspect. further has got further without it.
func ConfirmSuspect(tx txn.Tx, further *apiv1.Attempt, suspect *apiv1.AvoidedNode) {
	s := suspect.Suspicion
	failed := tx.State.Attempt(further.JobId, s.Attempt)
	at, subject := failed.EndTime, subjectOf(failed)
	if s.Step != nil {
		at, subject = s.Time, subjectOfGroup(failed.JobId, s.Attempt, s.GetStep())
	}
	i := proto.CloneOf(tx.State.Entry(keyOf(at, subject)).GetIncident())
	if i == nil { // A small job's own failures are not recorded.
		i = &apiv1.Incident{Kind: apiv1.Incident_KIND_FAILURE, Time: at, JobIds: []uint32{failed.JobId}}
		i.Message, i.LostGpuS = failed.Diagnosis.GetCauseMessage(), lostBy(failed, further.Resume, at)
	}
	if slices.Contains(i.Nodes, suspect.Node) { // The output has named it, with a more precise cause.
		return
	}
	i.Cause, i.Nodes = repair.FaultSuspect, append(i.Nodes, suspect.Node)
	put(tx, subject, i)
}

func describe(v *state.View, job uint32, at *timestamppb.Timestamp, d *apiv1.Diagnosis, faultNode string) *apiv1.Incident {
	i := &apiv1.Incident{Kind: apiv1.Incident_KIND_FAILURE, Time: at, Message: d.CauseMessage, Nodes: d.BlamedNodes, JobIds: []uint32{job}}
	if isUnconfirmed(v, d) {
		i.Nodes = nil
	}
	if len(i.Nodes) == 0 && faultNode != "" && d.Failure == apiv1.FailureClass_FAILURE_CLASS_HARDWARE {
		i.Nodes = []string{faultNode}
	}
	if len(i.Nodes) == 0 {
		i.Cause = "job/" + notation.EnumName(d.Failure)
		return i
	}
	n := v.NodeByName(i.Nodes[0])
	hasFailedCheck := slices.ContainsFunc(d.Evidence, func(e *apiv1.Evidence) bool {
		return e.Kind == apiv1.Evidence_KIND_CHECK_FAILED && e.Node == i.Nodes[0]
	})
	switch found := repair.FailedConditions(n); {
	case d.Remedy == apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT:
		i.Cause = repair.FaultSuspect
	case len(found) > 0:
		i.Cause = found[0].Name
	case hasFailedCheck && len(n.GetRepairs()) > 0: // It was repaired while the other nodes ran their checks.
		i.Cause = n.Repairs[len(n.Repairs)-1].Fault
	case hasFailedCheck:
		i.Cause = "node/CHECK_FAILED"
	default:
		i.Cause = repair.FaultDown
	}
	return i
}

func lostBy(a *apiv1.Attempt, resume *apiv1.ResumePoint, until *timestamppb.Timestamp) uint64 {
	from := a.StartTime
	if resume.GetAttempt() == a.Number && records.Later(resume.SaveTime, from) {
		from = resume.SaveTime
	}
	return gpuSeconds(a.Placement, from, until)
}

func gpuSeconds(p *apiv1.Placement, from, until *timestamppb.Timestamp) (sum uint64) {
	for _, g := range p.Groups {
		sum += uint64(shape.Count(g.GpuMask)) * uint64(len(g.Nodes)) * uint64(max(0, until.Seconds-from.Seconds))
	}
	return sum
}
