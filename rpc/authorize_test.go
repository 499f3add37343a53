package rpc

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	_ "github.com/muster-hpc/muster/proto/muster/query/v1" // registers its procedures
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func procedures() map[string]bool {
	all := map[string]bool{HealthCheckProcedure: true, HealthWatchProcedure: true, ReflectionProcedure: true, ReflectionAlphaProcedure: true}
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		if !strings.HasPrefix(string(file.Package()), "muster.") {
			return true
		}
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				all["/"+string(service.FullName())+"/"+string(service.Methods().Get(j).Name())] = true
			}
		}
		return true
	})
	return all
}

func TestEveryProcedureHasExactlyOneRow(t *testing.T) {
	all := procedures()
	if len(all) < 30 {
		t.Fatalf("only %d procedures found: the walk over the services is broken", len(all))
	}
	for procedure := range all {
		rule, ok := RuleOf(procedure)
		if !ok {
			t.Errorf("%s has no row in the authorisation table", procedure)
		} else if len(rule.Kinds) == 0 && !rule.Local && !rule.Public {
			t.Errorf("%s: nobody may call it", procedure)
		}
	}
	for procedure := range table {
		if !all[procedure] {
			t.Errorf("the row %s belongs to no procedure", procedure)
		}
	}
}

var callers = map[string]*apiv1.Principal{
	"nobody":   {},
	"root":     {Kind: user, Uid: 0, Name: "root"},
	"operator": {Kind: user, Uid: 77, Name: "olga"},
	"alice":    {Kind: user, Uid: 1000, Name: "alice"},
	"node":     {Kind: node, Name: "n1"},
	"member":   {Kind: member, Name: "c1"},
}

// The matrix is written out, so that a change of the table is a change of this test.
func TestAuthorisationMatrix(t *testing.T) {
	everybody := []string{"root", "operator", "alice", "node", "member"}
	people := []string{"root", "operator", "alice"}
	operators := []string{"root", "operator"}
	matrix := map[string][]string{
		"/muster.api.v1.JobService/SubmitJobs": people, "/muster.api.v1.JobService/CancelJobs": people,
		"/muster.api.v1.JobService/UpdateJob": people, "/muster.api.v1.JobService/CreateStep": people,
		"/muster.api.v1.JobService/GetJob": everybody, "/muster.api.v1.JobService/ListJobs": everybody,
		"/muster.api.v1.JobService/WatchJobs": everybody, "/muster.api.v1.JobService/GetStep": everybody,
		"/muster.api.v1.JobService/GetRoles":       everybody,
		"/muster.api.v1.JobService/PublishOutputs": people, "/muster.api.v1.JobService/GetOutputs": people,
		"/muster.api.v1.AccountService/ListAccounts": everybody, "/muster.api.v1.AccountService/ChangeAccounts": people,
		"/muster.api.v1.AccountService/ListShares": everybody, "/muster.api.v1.AccountService/ListPriorities": everybody,
		"/muster.api.v1.ReservationService/ListReservations": everybody, "/muster.api.v1.ReservationService/ChangeReservation": people,
		"/muster.api.v1.NodeAdminService/RemoveNodes": operators, "/muster.api.v1.NodeAdminService/RebootNodes": operators,
		"/muster.api.v1.NodeAdminService/CancelReboot": operators, "/muster.api.v1.NodeAdminService/AcceptHardware": operators,
		"/muster.api.v1.PoolService/ListPools": people, "/muster.api.v1.PoolService/PowerNodes": operators,
		"/muster.node.v1.LoginService/ListUserJobs": {},
		"/muster.api.v1.PlanService/ListStarts":     everybody, "/muster.api.v1.PlanService/ExplainJob": everybody,
		"/muster.api.v1.PlanService/TryJob": people, "/muster.api.v1.PlanService/PlanDrain": everybody,
		"/muster.api.v1.ClusterService/ListNodes": everybody, "/muster.api.v1.ClusterService/GetCluster": everybody,
		"/muster.api.v1.ClusterService/UpdateNodes": {"root", "operator", "node"}, "/muster.api.v1.ClusterService/Configure": operators,
		"/muster.api.v1.ClusterService/ChangeMember":       {"root", "operator", "member"},
		"/muster.api.v1.ClusterService/PutBlob":            people,
		"/muster.api.v1.ClusterService/GetBlob":            {"root", "operator", "alice", "node"},
		"/muster.api.v1.CheckpointService/ListCheckpoints": people, "/muster.api.v1.CheckpointService/CommitCheckpoint": people,
		"/muster.api.v1.CheckpointService/UpdateCheckpoint": people, "/muster.api.v1.GoodputService/GetGoodput": everybody,
		"/muster.node.v1.LocalCheckpointService/CommitLocal": {},
		"/muster.node.v1.ProgressService/Heartbeat":          {}, "/muster.node.v1.PeerService/Lease": {"node"},
		"/muster.node.v1.AgentService/Join": {"node"}, "/muster.node.v1.AgentService/Sync": {"node"}, "/muster.node.v1.AgentService/Syncs": {"node"},
		HealthCheckProcedure:                     {"nobody", "root", "operator", "alice", "node", "member"},
		"/muster.node.v1.NodeService/ReadOutput": people, "/muster.node.v1.NodeService/WriteInput": people,
		"/muster.node.v1.NodeService/ResizeTerminal": people, "/muster.node.v1.NodeService/PutFile": people,
		"/muster.node.v1.NodeService/GetUsage": people, "/muster.node.v1.NodeService/FanOut": people,
		"/muster.node.v1.NodeService/Status": everybody, "/muster.node.v1.VouchService/Vouch": {},
		"/muster.peer.v1.PeerService/Propose": {"member"}, "/muster.peer.v1.PeerService/ReadIndex": {"member"},
		"/muster.peer.v1.PeerService/ReportLiveness": {"member"}, "/muster.peer.v1.PeerService/JoinNode": {"member"},
		"/muster.peer.v1.HistoryService/CheckHistory": {"member"},
		"/muster.peer.v1.PeerService/Digest":          {"member"}, "/muster.peer.v1.PeerService/Quarantine": {"member"},
		"/muster.peer.v1.PeerService/ChangeMember": {"member"}, "/muster.peer.v1.PeerService/Status": {"member"}, "/muster.peer.v1.PeerService/AskPlan": {"member"},

		"/muster.api.v1.HostService/CreateJoinToken":    {"root", "operator", "member"},
		"/muster.api.v1.HostService/ListJoinTokens":     {"root", "operator", "member"},
		"/muster.api.v1.HostService/RevokeJoinToken":    {"root", "operator", "member"},
		"/muster.api.v1.HostService/ChangeHosts":        {"root", "operator", "member"},
		"/muster.api.v1.HostService/ListHosts":          everybody,
		"/muster.api.v1.HostService/RegisterController": {"member"},
		"/muster.api.v1.EnrollmentService/GetAuthority": {"nobody", "root", "operator", "alice", "node", "member"},
		"/muster.api.v1.EnrollmentService/Enroll":       {"nobody", "root", "operator", "alice", "node", "member"},
		"/muster.peer.v1.CAKeyService/FetchCAKey":       {"member"},

		"/muster.api.v1.ConfigurationService/GetConfiguration":   everybody,
		"/muster.api.v1.ConfigurationService/ApplyConfiguration": operators,
		"/muster.node.v1.MembershipService/AnnounceControllers":  {"member"},
		"/muster.node.v1.WitnessService/Extend":                  {"node"},
		"/muster.node.v1.WitnessService/Inspect":                 {"member"},
		"/muster.peer.v1.RestoreService/ReportInventory":         {"member"},

		"/muster.api.v1.UsageService/GetUsageReport":  people,
		"/muster.api.v1.FailureService/ListFailures":  people,
		"/muster.api.v1.RepairService/RecordRepair":   operators,
		"/muster.api.v1.WebhookService/AddWebhook":    people,
		"/muster.api.v1.WebhookService/RemoveWebhook": people,
		"/muster.api.v1.WebhookService/ListWebhooks":  people,
		"/muster.api.v1.WebhookService/TestWebhook":   people,

		"/muster.query.v1.SummaryService/GetSummary":              people,
		"/muster.query.v1.JobSearchService/SearchJobs":            people,
		"/muster.query.v1.ExplanationService/GetJobExplanation":   people,
		"/muster.query.v1.NodeMapService/GetNodeMap":              people,
		"/muster.query.v1.GpuUseService/GetJobGpuUse":             people,
		"/muster.query.v1.JobDetailService/GetJobDetail":          people,
		"/muster.node.v1.GpuLoadService/ReadGpuLoad":              {"member"},
		"/muster.node.v1.CheckpointCheckService/VerifyCheckpoint": {"member"},

		"/muster.api.v1.TokenService/CreateToken":         people,
		"/muster.api.v1.TokenService/ListTokens":          people,
		"/muster.api.v1.TokenService/RevokeToken":         people,
		"/muster.api.v1.TokenService/GetCaller":           people,
		"/muster.api.v1.TokenService/ResolveUsers":        people,
		"/muster.api.v1.TokenService/ReinstateTokens":     operators,
		"/muster.api.v1.WaitService/WaitJob":              everybody,
		"/muster.api.v1.LogService/ReadLog":               people,
		"/muster.node.v1.TaskLogService/ReadTaskLog":      {"member"},
		"/muster.api.v1.AuditService/ListAuditRecords":    operators,
		"/muster.peer.v1.ArchiveService/GetArchiveStatus": {"member"},
		"/muster.peer.v1.ArchiveService/FetchArchive":     {"member"},

		"/muster.api.v1.ConsoleService/CreateConsoleLink": people,
		"/muster.api.v1.ConsoleService/EndConsoleLogin":   people,
		"/muster.api.v1.ConsoleService/RedeemConsoleLink": {"nobody", "root", "operator", "alice", "node", "member"},

		HealthWatchProcedure:     {"nobody", "root", "operator", "alice", "node", "member"},
		ReflectionProcedure:      {"nobody", "root", "operator", "alice", "node", "member"},
		ReflectionAlphaProcedure: {"nobody", "root", "operator", "alice", "node", "member"},

		"/muster.api.v1.BackupService/CreateBackup":    operators,
		"/muster.api.v1.BackupService/GetBackupStatus": operators,
		"/muster.api.v1.BackupService/ChangeBackups":   operators,

		"/muster.api.v1.CertificateService/GetCertificates":   everybody,
		"/muster.api.v1.CertificateService/RenewCertificates": operators,
		"/muster.api.v1.CertificateService/StartRotation":     operators,
		"/muster.api.v1.CertificateService/SkipHosts":         operators,
		"/muster.api.v1.CertificateService/AbortRotation":     operators,
		"/muster.api.v1.CertificateService/ImportCaKey":       operators,
		"/muster.api.v1.RenewalService/SyncCertificate":       {"node", "member"},
		"/muster.api.v1.RenewalService/RenewExpired":          {"nobody", "root", "operator", "alice", "node", "member"},
	}
	settings := &apiv1.Settings{OperatorUids: []uint32{77}}
	for procedure := range procedures() {
		row, ok := matrix[procedure]
		if !ok {
			t.Errorf("%s is not in this matrix", procedure)
			continue
		}
		allowed := map[string]bool{}
		for _, name := range row {
			allowed[name] = true
		}
		for name, principal := range callers {
			err := Authorize(procedure, principal, settings)
			if (err == nil) != allowed[name] {
				t.Errorf("%s by %s: %v; allowed should be %t", procedure, name, err, allowed[name])
			}
			if err != nil && (errdetail.Of(err) == nil || errdetail.Of(err).Sentence == "") {
				t.Errorf("%s by %s: the refusal %v has no sentence", procedure, name, err)
			}
		}
	}
}

func TestUnknownProcedureIsRefusedToEverybody(t *testing.T) {
	for name, principal := range callers {
		if Authorize("/muster.api.v1.JobService/Nope", principal, nil) == nil {
			t.Errorf("%s may call a procedure without a row", name)
		}
	}
}

func TestAMutationThatIsAddedLaterIsRefusedToReadOnlyTokens(t *testing.T) {
	const procedure = "/muster.api.v1.JobService/AddedLater"
	table[procedure] = anybody
	defer delete(table, procedure)
	root := &apiv1.Principal{Kind: user, Name: "root", Role: apiv1.Role_ROLE_READ_ONLY}
	if Authorize(procedure, root, nil) == nil {
		t.Error("a read-only token may call a procedure that is not marked as a read")
	}
	root.Role = apiv1.Role_ROLE_USER
	if err := Authorize(procedure, root, nil); err != nil {
		t.Error(err)
	}
}

func TestOperatorsComeFromSettingsOnly(t *testing.T) {
	err := Authorize("/muster.api.v1.ClusterService/Configure", callers["operator"], &apiv1.Settings{})
	if connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Fatalf("uid 77 without the setting: %v", err)
	}
}
