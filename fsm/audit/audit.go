package audit

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/auditentry"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Bounds of the audit records that wait in the state to be archived. They take tens of MB while archiving is stuck.
const (
	// MaxUserAuditRecords is where new records of ordinary users are dropped, so that a flood of them displaces no other record.
	MaxUserAuditRecords = 50_000
	// MaxAuditRecords is where a new record of an operator or controller displaces the oldest record.
	MaxAuditRecords = 60_000
)

// RecordCommand records a command that was dispatched. before is the configuration that the command found.
func RecordCommand(tx txn.Tx, action string, operation proto.Message, before *apiv1.Configuration, result *logv1.Result) {
	if tx.State.Level() < level.Audit {
		return
	}
	cmd := tx.Command
	var entry auditentry.Entry
	if change := cmd.GetConfigure(); change != nil {
		entry = auditentry.OfConfigure(before, change)
	} else {
		entry = auditentry.Of(action, operation)
	}
	if resume := cmd.GetChangePower().GetResumeMachines(); resume != nil {
		entry = entry.About("machine", resume.Names)
	} else if change := cmd.GetChangePower(); change != nil {
		entry = entry.About("node", nodeNames(tx.View(), change.Nodes))
	}
	record := &apiv1.AuditRecord{
		Principal: cmd.Principal, Action: action,
		Subjects: entry.Subjects, OmittedSubjects: entry.OmittedSubjects, Message: entry.Message,
	}
	record.Result, record.Reason = auditResult(result, entry)
	appendAuditRecord(tx, record)
}

// nodeNames leaves out numbers that no node has.
func nodeNames(v *state.View, numbers []uint32) []string {
	var names []string
	for _, number := range numbers {
		if n := v.Node(number); n != nil {
			names = append(names, n.Spec.Name)
		}
	}
	return names
}

// auditResult returns the outcome of a command, and the reason of its first refusal.
func auditResult(result *logv1.Result, entry auditentry.Entry) (apiv1.AuditResult, string) {
	if result.Refusal != nil {
		return apiv1.AuditResult_AUDIT_RESULT_REFUSED, result.Refusal.Reason
	}
	if len(result.Refusals) == 0 {
		return apiv1.AuditResult_AUDIT_RESULT_DONE, ""
	}
	// Operations on jobs list those that they changed. The others refuse each subject at most once.
	named := len(entry.Subjects) + int(entry.OmittedSubjects)
	changedSome := len(result.JobIds) > 0 || (!entry.IsAboutJobs && len(result.Refusals) != named)
	if changedSome {
		return apiv1.AuditResult_AUDIT_RESULT_PARTIAL, result.Refusals[0].Reason
	}
	return apiv1.AuditResult_AUDIT_RESULT_REFUSED, result.Refusals[0].Reason
}

// appendAuditRecord numbers and stores a record. A record that is dropped leaves a gap in the numbers.
func appendAuditRecord(tx txn.Tx, record *apiv1.AuditRecord) {
	record.Number, record.Time, record.Revision = tx.State.TakeAuditNumber(), tx.Now(), tx.Revision
	if tx.State.AuditRecordCount() >= MaxUserAuditRecords && !access.IsOperator(tx.View(), record.Principal) {
		return
	}
	tx.State.PutAuditRecord(record)
	if tx.State.AuditRecordCount() <= MaxAuditRecords {
		return
	}
	var oldest uint64
	for first := range tx.State.AuditRecords(0) {
		oldest = first.Number
		break
	}
	tx.State.RemoveAuditRecords(oldest)
}

// DescribeCall returns the operation that records a call which no other command reflects. reason is empty if the call succeeded.
func DescribeCall(caller *apiv1.Principal, action string, request proto.Message, reason string) *logv1.RecordAudit {
	entry := auditentry.Of(action, request)
	return &logv1.RecordAudit{Caller: caller, Action: action, Subjects: entry.Subjects, Message: entry.Message, Reason: reason}
}

// RecordCall stores the record that a controller has made of a call.
func RecordCall(tx txn.Tx, op *logv1.RecordAudit) *logv1.Result {
	isBounded := len(op.Subjects) <= auditentry.MaxSubjects && len(op.Message) <= auditentry.MaxMessageBytes
	if !bounds.IsName(op.Action) || !isBounded {
		return txn.Refused(txn.Refuse("COMMAND_MALFORMED", "command", "the audit record has no action, or is too large"))
	}
	result := apiv1.AuditResult_AUDIT_RESULT_DONE
	if op.Reason != "" {
		result = apiv1.AuditResult_AUDIT_RESULT_REFUSED
	}
	appendAuditRecord(tx, &apiv1.AuditRecord{
		Principal: cmp.Or(op.Caller, tx.Caller()), Action: op.Action, Subjects: op.Subjects, Message: op.Message, Result: result, Reason: op.Reason,
	})
	return &logv1.Result{}
}
