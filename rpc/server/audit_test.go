package server

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestAChangeOfMembersIsAuditedOnceThroughAFollower(t *testing.T) {
	c := newCluster(t, 3)
	root := c.user(0, "root", c.members[1])
	for _, request := range []*apiv1.ChangeMemberRequest{
		{Change: &apiv1.ChangeMemberRequest_Transfer{Transfer: "id-c3"}},
		{Change: &apiv1.ChangeMemberRequest_Transfer{Transfer: "id-c9"}},
		{Change: &apiv1.ChangeMemberRequest_RaiseLevel{RaiseLevel: 9}, DryRun: true},
	} {
		_, _ = root.Cluster().ChangeMember(t.Context(), request) // The log has the outcomes.
	}
	answer, err := root.Audit().ListAuditRecords(t.Context(), &apiv1.ListAuditRecordsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, r := range answer.Records {
		got = append(got, fmt.Sprintf("%s@%s %s %v %s", r.Principal.Name, r.Principal.VouchedBy, r.Action, r.Subjects, r.Reason))
	}
	if want := []string{"root@n1 change_member [member/id-c9] MEMBER_UNKNOWN", "root@n1 change_member [member/id-c3] "}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheAuditLogIsForOperators(t *testing.T) {
	g := newGuarded(t, level.Min)
	request := &apiv1.ListAuditRecordsRequest{}
	if _, err := g.ann.Audit().ListAuditRecords(t.Context(), request); errdetail.Reason(err) != rpc.ReasonNotAllowed {
		t.Errorf("a user: %v", err)
	}
	if answer, err := g.otto.Audit().ListAuditRecords(t.Context(), request); err != nil || len(answer.Records) != 1 {
		t.Errorf("an operator: %v, %v", answer, err)
	}
}

// Apply audits what a request with an id proposes. Any other procedure with side effects needs a decision.
func TestEveryProcedureWithSideEffectsIsAuditedOrExempt(t *testing.T) {
	exempt := []protoreflect.Name{
		"GetAuthority",                 // public, and changes nothing
		"PutBlob",                      // part of a submission
		"Enroll", "RegisterController", // propose RegisterHost, which is audited
		"SyncCertificate", "RenewExpired", // a daemon's routine renewal
	}
	for _, method := range apiMethods() {
		procedure := fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name())
		isCommand := method.Input().Fields().ByName("request_id") != nil
		if !rpc.IsRead(procedure) && !isCommand && auditedCalls[procedure] == "" && !slices.Contains(exempt, method.Name()) {
			t.Errorf("%s leaves no audit record: add it to auditedCalls, or mark it NO_SIDE_EFFECTS", procedure)
		}
	}
}
