package clusterfile

import (
	"bytes"
	"context"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// testCluster serves ConfigurationService from a real state machine.
type testCluster struct {
	t       *testing.T
	machine *fsm.Machine
	index   uint64
}

func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{t: t, machine: fsm.New()}
	configuration := &apiv1.Configuration{ClusterName: "example", Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL"}}}
	c.propose(&logv1.Command{
		Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"},
		Op:        &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{Configuration: configuration, Incarnation: 1, ClusterId: "id"}},
	})
	return c
}

func (c *testCluster) propose(command *logv1.Command) *logv1.Result {
	c.index++
	command.Level, command.ProposedAt = fsm.LevelOf(command), &timestamppb.Timestamp{Seconds: 1_800_000_000}
	entry, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
	must(c.t, err)
	results, err := c.machine.Apply(c.index, 1, entry)
	must(c.t, err)
	must(c.t, fsm.CheckInvariants(c.machine.Publish()))
	return results[0]
}

func (c *testCluster) GetConfiguration(context.Context, *apiv1.GetConfigurationRequest) (*apiv1.GetConfigurationResponse, error) {
	return c.state(), nil
}

func (c *testCluster) state() *apiv1.GetConfigurationResponse {
	v := c.machine.Publish()
	response := &apiv1.GetConfigurationResponse{
		Configuration: v.Configuration(), ConfigurationRevision: v.ConfigurationRevision(),
		AccountsRevision: clusterconfig.AccountsChanged(v), History: clusterconfig.ConfigurationHistory(v),
	}
	for e := range v.Entries(state.EntryAccount) {
		response.Accounts = append(response.Accounts, e.GetAccount())
	}
	for e := range v.Entries(state.EntryUser) {
		response.Users = append(response.Users, e.GetUser())
	}
	for e := range v.Entries(state.EntryQos) {
		response.Qos = append(response.Qos, e.GetQos())
	}
	return response
}

func (c *testCluster) ApplyConfiguration(_ context.Context, r *apiv1.ApplyConfigurationRequest) (*apiv1.ApplyConfigurationResponse, error) {
	command := &logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "root"}}
	command.Op = &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: r.Configuration, Expected: r.Expected, Accounts: r.Accounts}}
	if r.Configuration == nil {
		command.Op = &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: r.Accounts}}
	}
	result := c.propose(command)
	if result.Refusal != nil {
		return nil, rpc.FromDetail(result.Refusal)
	}
	return &apiv1.ApplyConfigurationResponse{Revision: result.Revision}, nil
}

func (c *testCluster) plan(text string, prune bool) *Plan {
	c.t.Helper()
	plan, err := parse(c.t, text).Plan(c.state(), prune)
	must(c.t, err)
	return plan
}

// apply applies a file, and checks that applying it again would change nothing.
func (c *testCluster) apply(text string, prune bool) {
	c.t.Helper()
	_, err := c.plan(text, prune).Send(c.t.Context(), c, false)
	must(c.t, err)
	if again := c.plan(text, prune).Changes; len(again) > 0 {
		c.t.Fatalf("applying the file again changes %v", again)
	}
}

func (c *testCluster) export() string { return Format(Export(c.state()), true) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func parse(t *testing.T, text string) *File {
	t.Helper()
	f, err := Load("-", strings.NewReader(text))
	must(t, err)
	return f
}

func wantError(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("got error %v, want one with %q", err, part)
	}
}

func exampleCluster(t *testing.T) *testCluster {
	example, err := os.ReadFile("../../../../examples/configuration/cluster.yaml")
	must(t, err)
	c := newTestCluster(t)
	c.apply(string(example), true)
	return c
}

func TestWhatIsPrintedAppliesWithoutChange(t *testing.T) {
	c := exampleCluster(t)
	json := protojson.MarshalOptions{EmitDefaultValues: true, Multiline: true, Indent: "\t"}
	for _, text := range []string{c.export(), json.Format(Export(c.state())), json.Format(c.state().Configuration)} {
		if changes := c.plan(text, true).Changes; len(changes) > 0 {
			t.Errorf("%s\nchanges %v", text, changes)
		}
	}
	other := newTestCluster(t)
	other.apply(c.export(), true)
	if other.export() != c.export() {
		t.Errorf("a second cluster has\n%s\nwant\n%s", other.export(), c.export())
	}
}

func TestOnlyPruningRemovesAndOnlyInTheFilesSections(t *testing.T) {
	c := exampleCluster(t)
	const text = "accounts: [{name: science}, {name: physics, parent: science, users: [ann]}]\nsettings: {kill_grace: 5s}\nqos:\n"
	c.apply(text, false)
	for _, kept := range []string{"name: biology", "user: bob", "enforce_accounts: true"} {
		if !strings.Contains(c.export(), kept) {
			t.Errorf("%q was removed without pruning", kept)
		}
	}
	c.apply(text, true)
	for part, want := range map[string]bool{
		"name: biology": false, "user: bob": false, "enforce_accounts": false,
		"name: root": true, "name: debug": true, "name: urgent": true, "name: matlab": true, "name: spine": true, "admin_level: operator": true,
	} {
		if strings.Contains(c.export(), part) != want {
			t.Errorf("after pruning, having %q should be %v:\n%s", part, want, c.export())
		}
	}
	c.apply("users: []", true)
	if strings.Contains(c.export(), "operator") {
		t.Errorf("pruning users leaves an operator:\n%s", c.export())
	}
}

func TestRefusedFileChangesNothingAndNamesTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"partitions: {new: {nodes: ALL}}\naccounts:\n- name: lab\n  qos: [nosuch]":                  "stdin:4: there is no",
		"accounts: [lab]\npartitions:\n- name: p\n  nodes: ALL\n  max_time: 1h\n  default_time: 2h": "stdin:6: the default time",
		"accounts: [lab]\nsettings:\n  kill_grace: 2h":                                              "stdin:3: kill_grace_s",
		"accounts: [lab]\ntopology:\n- {name: a, nodes: n1}\n- {name: b, switches: nosuch}":         "stdin:4: ",
		"licenses: {x: 1}\naccounts:\n- name: lab\n  shares: 2\n  parent: nosuch":                   "stdin:5: account lab",
	} {
		c := newTestCluster(t)
		before := c.export()
		wantError(t, parse(t, text).Apply(t.Context(), c), want)
		if c.export() != before {
			t.Errorf("%s\nwas refused, but left\n%s", text, c.export())
		}
	}
}

func TestQosAndThePartitionThatUsesItGoTogether(t *testing.T) {
	c := newTestCluster(t)
	c.apply("qos: [short]\npartitions: {main: {nodes: ALL, qos: short}}", false)
	_, err := c.plan("qos: []", true).Send(t.Context(), c, false)
	wantError(t, err, "partition main")
	c.apply("qos: []\npartitions: {main: {nodes: ALL}}", true)
}

func TestChangeBetweenDiffAndApplyIsRefused(t *testing.T) {
	const mine = "partitions: {mine: {nodes: ALL}}\naccounts: [{name: lab, users: [ann]}]"
	for theirs, reason := range map[string]string{
		"partitions: {theirs: {nodes: ALL}}":    "CONFIGURATION_CHANGED",
		"accounts: [{name: lab, users: [bob]}]": "ACCOUNTS_CHANGED",
	} {
		c := newTestCluster(t)
		plan := c.plan(mine, false)
		c.apply(theirs, false)
		before := c.export()
		if _, err := plan.Send(t.Context(), c, false); errdetail.Reason(err) != reason || c.export() != before {
			t.Errorf("got %v, want %s; the cluster has\n%s", err, reason, c.export())
		}
	}
}

func TestStaleFileIsRefusedWithWhatChanged(t *testing.T) {
	c := exampleCluster(t)
	printed := parse(t, c.export())
	partitionsOnly := parse(t, "partitions: []")
	must(t, printed.CheckVersion(c.state(), printed.Version))
	c.apply("accounts: [chemistry]", false)
	wantError(t, printed.CheckVersion(c.state(), printed.Version), "root added account chemistry\n")
	must(t, partitionsOnly.CheckVersion(c.state(), printed.Version))

	c.apply("partitions: {new: {nodes: ALL}}\nsettings: {kill_grace: 7s}", false)
	var snapshot bytes.Buffer
	must(t, c.machine.Publish().WriteSnapshot(&snapshot))
	must(t, c.machine.Restore(&snapshot))
	wantError(t, partitionsOnly.CheckVersion(c.state(), printed.Version), "added partition new, changed setting kill_grace_s")
	wantError(t, printed.CheckVersion(newTestCluster(t).state(), printed.Version), "another cluster")
}
