package api

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/proto/roles"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	readOnlyRole    = apiv1.Role_ROLE_READ_ONLY
	userRole        = apiv1.Role_ROLE_USER
	coordinatorRole = apiv1.Role_ROLE_COORDINATOR
	operatorRole    = apiv1.Role_ROLE_OPERATOR
	adminRole       = apiv1.Role_ROLE_ADMIN
	// noRole is above all roles: what needs it is refused to every caller of the matrix.
	noRole = adminRole + 1
)

// holder is a column of the matrix.
type holder struct {
	name  string
	token string
	// role is unspecified if the holder is not authenticated.
	role apiv1.Role
	// refusal is the reason that the token itself must get, whatever the call.
	refusal string
}

// holders returns a caller of each role from an agent and with a service token, and the callers without a role. The service
// tokens belong to the test's user, an admin, so that only their own role holds them back. physics is the coordinators' account.
func (s site) holders() []holder {
	me, err := user.Current()
	if err != nil {
		s.t.Fatal(err)
	}
	myName := strings.ToLower(me.Username)
	s.Must(s.Dir, "sacctmgr", "-i", "add", "account", "physics,biology")
	s.Must(s.Dir, "sacctmgr", "-i", "add", "user", "carol,"+myName, "account=biology")
	s.Must(s.Dir, "sacctmgr", "-i", "add", "user", "olga", "account=biology", "adminlevel=operator")
	s.Must(s.Dir, "sacctmgr", "-i", "add", "coordinator", "account=physics", "names=carol,"+myName)
	create := func(name string, flags ...string) string {
		return s.Must(s.Dir, "muster", append([]string{"token", "create", name}, flags...)...)
	}
	fromAgent := func(uid uint32, name string) string {
		return s.token(nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS, uid, name)
	}
	all := []holder{
		{name: "no credentials"},
		{name: "an expired token", token: create("expired", "--role", "admin", "--ttl", "1s"), refusal: rpc.ReasonTokenExpired},
		{name: "a revoked token", token: create("revoked", "--role", "admin"), refusal: rpc.ReasonTokenRevoked},
		{name: "an unknown token", token: "muster_" + strings.Repeat("A", 43), refusal: rpc.ReasonUnauthenticated},
		{name: "a user", token: fromAgent(bob, "bob"), role: userRole},
		{name: "a coordinator", token: fromAgent(424_243, "carol"), role: coordinatorRole},
		{name: "an operator", token: fromAgent(424_244, "olga"), role: operatorRole},
		{name: "an admin", token: s.Vouch().Token, role: adminRole},
		{name: "the token of an admin's ended job", token: s.fetchTokenInJob(), role: adminRole},
	}
	s.Must(s.Dir, "muster", "token", "revoke", "revoked")
	for role := readOnlyRole; role <= adminRole; role++ {
		name := roles.Name(role)
		all = append(all, holder{name: "a token with the role " + name, token: create(name, "--role", name), role: role})
	}
	s.Eventually(cluster.Slack(10*time.Second), "a token has expired", func() bool {
		return strings.Contains(s.Must(s.Dir, "muster", "--json", "token", "list"), "TOKEN_STATE_EXPIRED")
	})
	return all
}

// fetchTokenInJob returns the token that a job got from its node's agent, once the job has ended.
func (s site) fetchTokenInJob() string {
	s.Must(s.Dir, "sbatch", "--wait", "--mem=1M", "-o", "vouch.json", "--wrap", `curl -sS --unix-socket "$MUSTER_AGENT_SOCKET" `+
		`-H 'Content-Type: application/json' -d '{}' http://localhost/muster.node.v1.VouchService/Vouch`)
	var answer struct{ Token string }
	content, err := os.ReadFile(filepath.Join(s.Dir, "vouch.json"))
	if err != nil || json.Unmarshal(content, &answer) != nil || answer.Token == "" {
		s.t.Fatalf("the job got no token (%v): %s", err, content)
	}
	return answer.Token
}

// everyMethod returns the methods of all of Muster's services that have a row in the authorisation table or belong to the API.
func everyMethod() (methods []protoreflect.MethodDescriptor) {
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i).Methods()
			for j := range service.Len() {
				_, hasRow := rpc.RuleOf(procedureOf(service.Get(j)))
				if hasRow || slices.Contains(publicPackages, file.Package()) {
					methods = append(methods, service.Get(j))
				}
			}
		}
		return true
	})
	return methods
}

// unmarkedReads were released without NO_SIDE_EFFECTS.
var unmarkedReads = []protoreflect.Name{"WatchJobs", "ListHosts"}

// roleToCall returns the lowest role that the table admits to a method.
func roleToCall(method protoreflect.MethodDescriptor, rule rpc.Rule) apiv1.Role {
	options, _ := method.Options().(*descriptorpb.MethodOptions)
	switch {
	case rule.Public:
		return apiv1.Role_ROLE_UNSPECIFIED
	case !slices.Contains(rule.Kinds, apiv1.PrincipalKind_PRINCIPAL_KIND_USER):
		return noRole
	case rule.Admin:
		return adminRole
	case rule.Operator:
		return operatorRole
	case options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS, slices.Contains(unmarkedReads, method.Name()):
		return readOnlyRole
	case method.Name() == "CreateConsoleLink", method.Name() == "EndConsoleLogin": // read-only callers log in and out
		return readOnlyRole
	}
	return userRole
}

// isRefusedAtTheDoor reports whether the table has refused a call. A handler's refusal names a job instead of the caller.
func isRefusedAtTheDoor(err error) bool {
	detail := errdetail.Of(err)
	return detail.GetReason() == rpc.ReasonUnauthenticated ||
		(detail.GetReason() == rpc.ReasonNotAllowed && !strings.HasPrefix(detail.Subject, "job "))
}

func TestRoles(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("a job fetches its token with curl, which is missing here")
	}
	s := site{cluster.Up(t, "--nodes", "1"), t}
	holders := s.holders()
	follower := "c1"
	if s.Leader() == follower {
		follower = "c2"
	}
	t.Run("every procedure admits the roles of its row and no others", func(t *testing.T) {
		site{s.For(t), t}.tryEveryProcedure(s.Process(follower).Address, holders)
	})
	t.Run("each action on what belongs to others needs its role", func(t *testing.T) {
		site{s.For(t), t}.tryEveryAction(s.Process(follower).Address, holders)
	})
}

func (s site) tryEveryProcedure(controller string, holders []holder) {
	t, agent := s.t, s.Process("n1").Address
	toController, toAgent := s.transport(s.userTLS(rpc.RoleController)), s.transport(s.userTLS(rpc.RoleNode))
	methods := everyMethod()
	if len(methods) < 90 {
		t.Errorf("only %d procedures were found", len(methods))
	}
	for _, method := range methods {
		procedure := procedureOf(method)
		rule, hasRow := rpc.RuleOf(procedure)
		isServedBy := func(c *connect.Client) bool {
			err := attempt(t, c, method)
			return err == nil || errdetail.Of(err) != nil
		}
		onController, onAgent := isServedBy(s.dial(controller, toController, "")), isServedBy(s.dial(agent, toAgent, ""))
		if !hasRow || (!onController && !onAgent && !rule.Local) {
			t.Errorf("%s has no row, or no listener serves it", procedure)
			continue
		}
		for _, who := range holders {
			if onAgent && !rule.Public { // agents accept only the tokens that are issued for agents
				if err := attempt(t, s.dial(agent, toAgent, who.token), method); !isRefusedAtTheDoor(err) {
					t.Errorf("%s on an agent with %s: %v", procedure, who.name, err)
				}
			}
			if !onController {
				continue
			}
			err := attempt(t, s.dial(controller, toController, who.token), method)
			if who.refusal != "" {
				if errdetail.Reason(err) != who.refusal || connect.CodeOf(err) != connect.CodeUnauthenticated {
					t.Errorf("%s with %s: got %v, want [%s]", procedure, who.name, err, who.refusal)
				}
				continue
			}
			admitted := who.role >= roleToCall(method, rule)
			if admitted == isRefusedAtTheDoor(err) && !(rule.Public && rule.Finer != "") {
				t.Errorf("%s with %s: got %v; admitted should be %v", procedure, who.name, err, admitted)
			}
		}
	}
}

// action is a valid request about a job of alice in the account physics, or about the cluster. $ID is a new request id, $JOB a new
// job, and $BLOB its script.
type action struct {
	procedure string
	needs     apiv1.Role
	request   string
}

var actions = []action{
	{apiv1connect.JobServiceCancelJobsProcedure, coordinatorRole, `{"requestId": "$ID", "filter": {"jobIds": [$JOB]}}`},
	{apiv1connect.JobServiceUpdateJobProcedure, coordinatorRole, `{"requestId": "$ID", "jobIds": [$JOB], "comment": "seen"}`},
	{apiv1connect.JobServiceUpdateJobProcedure, operatorRole, `{"requestId": "$ID", "jobIds": [$JOB], "nice": -5}`},
	{apiv1connect.JobServiceSubmitJobsProcedure, operatorRole, `{"requestId": "$ID", "jobs": [{"spec": {"name": "urgent", "kind": "JOB_KIND_RUN",
		"args": ["true"], "workDir": "/", "hold": true, "priority": 9}}]}`},
	{apiv1connect.JobServiceCreateStepProcedure, noRole, `{"requestId": "$ID", "jobId": $JOB, "spec": {"args": ["true"], "workDir": "/"}}`},
	{apiv1connect.JobServicePublishOutputsProcedure, noRole, `{"requestId": "$ID", "jobId": $JOB, "attempt": 1, "json": "e30="}`},
	{apiv1connect.JobServiceGetOutputsProcedure, operatorRole, `{"jobId": $JOB}`},
	{apiv1connect.LogServiceReadLogProcedure, operatorRole, `{"jobId": $JOB}`},
	{queryv1connect.GpuUseServiceGetJobGpuUseProcedure, operatorRole, `{"jobId": $JOB}`},
	{apiv1connect.ClusterServiceGetBlobProcedure, operatorRole, `{"jobId": $JOB, "sha256": "$BLOB"}`},
	{apiv1connect.CheckpointServiceListCheckpointsProcedure, operatorRole, `{"jobId": $JOB}`},
	{apiv1connect.CheckpointServiceUpdateCheckpointProcedure, operatorRole, `{"requestId": "$ID", "jobId": $JOB, "path": "/c", "pin": true}`},
	{apiv1connect.CheckpointServiceCommitCheckpointProcedure, noRole, `{"requestId": "$ID", "checkpoint": {"jobId": $JOB, "path": "/c"}}`},
	{apiv1connect.AccountServiceChangeAccountsProcedure, coordinatorRole, `{"requestId": "$ID", "accounts": [{"name": "a$JOB", "parent": "physics"}]}`},
	{apiv1connect.AccountServiceChangeAccountsProcedure, operatorRole, `{"requestId": "$ID", "accounts": [{"name": "a$JOB"}]}`},
	{apiv1connect.AccountServiceChangeAccountsProcedure, adminRole, `{"requestId": "$ID", "users": [{"name": "u$JOB", "adminLevel": "ADMIN_LEVEL_OPERATOR"}]}`},
	{apiv1connect.ReservationServiceChangeReservationProcedure, operatorRole, `{"requestId": "$ID", "remove": "none"}`},
	{apiv1connect.ConfigurationServiceApplyConfigurationProcedure, adminRole, `{"dryRun": true, "configuration": {"clusterName": "x",
		"partitions": [{"name": "p", "nodes": "ALL"}]}}`},
	{apiv1connect.TokenServiceCreateTokenProcedure, adminRole, `{"requestId": "$ID", "user": "nobody",
		"secretSha256": "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="}`},
}

// tryEveryAction covers what the table leaves to the handlers and to Apply. An allowed action may still fail for another reason,
// such as a job that does not run.
func (s site) tryEveryAction(controller string, holders []holder) {
	t, transport := s.t, s.transport(s.userTLS(rpc.RoleController))
	owner := apiv1connect.NewJobServiceClient(s.dial(controller, transport, s.token(nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS, alice, "alice")))
	methods := everyMethod()
	for _, who := range holders {
		if who.role == apiv1.Role_ROLE_UNSPECIFIED {
			continue
		}
		for _, a := range actions {
			submission := held("of alice")
			submission.Jobs[0].Spec.Account = "physics"
			answer, err := owner.SubmitJobs(within(t), submission)
			job, err := owner.GetJob(within(t), &apiv1.GetJobRequest{JobId: submitted(t, answer, err)})
			if err != nil {
				t.Fatal(err)
			}
			method := methods[slices.IndexFunc(methods, func(m protoreflect.MethodDescriptor) bool { return procedureOf(m) == a.procedure })]
			request, response := dynamicpb.NewMessage(method.Input()), dynamicpb.NewMessage(method.Output())
			text := strings.NewReplacer("$ID", client.NewRequestID(), "$JOB", fmt.Sprint(job.Job.Id), "$BLOB", job.Job.Spec.ScriptBlob).Replace(a.request)
			if err := protojson.Unmarshal([]byte(text), request); err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			spec := connect.Spec{StreamType: connect.StreamTypeUnary, Procedure: a.procedure, Schema: method}
			err = s.dial(controller, transport, who.token).CallUnary(within(t), spec, request, response)
			denied := connect.CodeOf(err) == connect.CodePermissionDenied || strings.Contains(protojson.Format(response), "PERMISSION_DENIED")
			if denied != (who.role < a.needs) {
				t.Errorf("%s %s by %s: got %v, %v", a.procedure, text, who.name, err, response)
			}
		}
	}
}
