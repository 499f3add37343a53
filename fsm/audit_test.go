package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/audit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// auditLines describes the records above a number.
func (r *rig) auditLines(after uint64) []string {
	var lines []string
	for record := range r.check().AuditRecords(after) {
		result := strings.TrimPrefix(record.Result.String(), "AUDIT_RESULT_")
		lines = append(lines, fmt.Sprintf("%s %s %v %s%s: %s", record.Principal.Name, record.Action, record.Subjects, result, record.Reason, record.Message))
	}
	return lines
}

func drainOf(names ...string) *logv1.UpdateNodes {
	return &logv1.UpdateNodes{Request: &apiv1.UpdateNodesRequest{Names: names, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "fan"}}
}

func TestTheAuditLogSaysWhoChangedWhat(t *testing.T) {
	r := twoNodes(t)
	before := r.m.s.LastAuditNumber()
	mine, theirs := r.submit(alice, batchSpec()), r.submit(bob, batchSpec())
	r.changeSettings(func(s *apiv1.Settings) { s.KillGraceS, s.OperatorUids = 9, nil })
	r.do(root, drainOf("n1", "n9"))
	r.do(root, drainOf("n9"))
	r.do(alice, renameOf(theirs, "x"))
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{{Name: "lab"}}}})
	cancel := command(&logv1.CancelJobs{JobIds: []uint32{mine, theirs}})
	cancel.Principal, cancel.RequestId = alice, mint(r.ms, "cancel")
	r.entry(cancel)
	r.entry(cancel) // A repeated request is no second change.
	r.must(member, &logv1.Tick{})
	r.reloadSnapshot()

	want := []string{
		`root configure [setting/kill_grace_s setting/operator_uids] DONE: kill_grace_s=9 operator_uids=(unset)`,
		`root update_nodes [node/n1 node/n9] PARTIALNODE_UNKNOWN: names=["n1","n9"] drain=true reason="fan"`,
		`root update_nodes [node/n9] REFUSEDNODE_UNKNOWN: names=["n9"] drain=true reason="fan"`,
		`alice update_jobs [job/2] REFUSEDPERMISSION_DENIED: job_ids=[2] name="x"`,
		`root change_accounts [account/lab] DONE: accounts=[{name="lab"}]`,
		`alice cancel_jobs [job/1 job/2] PARTIALPERMISSION_DENIED: job_ids=[1,2]`,
	}
	if got := r.auditLines(before); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if v := r.check(); v.LastAuditNumber() != before+uint64(len(want)) || v.AuditRecordCount() != int(v.LastAuditNumber()) {
		t.Errorf("after a snapshot the last number is %d, and the count %d", v.LastAuditNumber(), v.AuditRecordCount())
	}
}

func TestTheAuditLogBeginsWithTheRaiseToLevel8(t *testing.T) {
	r := newRig(t)
	r.bootAt(7)
	r.join("n1", 8, 4)
	r.must(root, drainOf("n1"))
	r.must(member, &logv1.AnnounceMember{Member: &apiv1.Member{Id: "c1", SupportedLevel: 8}})
	r.must(root, &logv1.RaiseLevel{Level: 8})
	if got, want := r.auditLines(0), []string{"root raise_level [] DONE: level=8"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAUsersFloodDisplacesNoAuditRecord(t *testing.T) {
	r := twoNodes(t)
	r.must(root, drainOf("n1"))
	fill := func(count int) {
		for r.m.s.AuditRecordCount() < count {
			r.m.s.PutAuditRecord(&apiv1.AuditRecord{Number: r.m.s.TakeAuditNumber(), Revision: r.m.store.Revision})
		}
	}
	isKept := func(number uint64) bool { return r.m.s.AuditRecordBefore(number+1).GetNumber() == number }

	fill(audit.MaxUserAuditRecords)
	r.do(alice, &logv1.CancelJobs{JobIds: []uint32{1}})
	if isKept(r.m.s.LastAuditNumber()) || !isKept(1) {
		t.Error("a user's record was stored in a full log")
	}
	fill(audit.MaxAuditRecords)
	r.must(root, drainOf("n2"))
	if !isKept(r.m.s.LastAuditNumber()) || isKept(1) || r.m.s.AuditRecordCount() != audit.MaxAuditRecords {
		t.Errorf("an operator's record did not displace the oldest; the state has %d", r.m.s.AuditRecordCount())
	}
}

func TestOnlyAControllerWritesAnAuditRecordOfItsOwn(t *testing.T) {
	r := twoNodes(t)
	before := r.m.s.LastAuditNumber()
	record := audit.DescribeCall(root, "create_backup", &apiv1.CreateBackupRequest{Key: &apiv1.BackupKey{Recipient: "age1", AuthenticationKey: []byte("k")}}, "")
	if got := firstReason(r.do(root, proto.Clone(record))); got != "PERMISSION_DENIED" {
		t.Errorf("an admin forges a record: %q", got)
	}
	r.must(member, record)
	want := []string{`root create_backup [] DONE: key={recipient="age1" authentication_key=(omitted)}`}
	if got := r.auditLines(before); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
