package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/quota"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

var carol = userOn("n3", 1002, "carol")

// newCoordinatorRig has carol as the coordinator of physics, with optics below it and biology beside it.
func newCoordinatorRig(t *testing.T) *rig {
	r := newTrustRig(t)
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{
		Qos: []*apiv1.Qos{{Name: "gold"}, {Name: "silver"}},
		Accounts: []*apiv1.Account{
			{
				Name: "physics", Coordinators: []string{"carol"}, Qos: []string{"normal", "silver"}, Users: []*apiv1.Membership{{User: "alice"}},
				Limits: &apiv1.Limits{Gpus: new(uint32(16))}, UserLimits: &apiv1.Limits{Jobs: new(uint32(4))},
			},
			{Name: "optics", Parent: "physics"},
			{Name: "biology", Users: []*apiv1.Membership{{User: "bob"}}},
		},
	}})
	return r
}

func TestACoordinatorManagesTheJobsOfTheAccountOnly(t *testing.T) {
	r := newCoordinatorRig(t)
	inside, outside := r.submitTo(alice, "optics"), r.submitTo(bob, "biology")
	update := func(request *apiv1.UpdateJobRequest) *logv1.UpdateJobs {
		request.JobIds = []uint32{inside}
		return &logv1.UpdateJobs{Request: request}
	}
	cancel := &logv1.CancelJobs{JobIds: []uint32{inside}}
	hold, release := &apiv1.UpdateJobRequest_Hold{Hold: true}, &apiv1.UpdateJobRequest_Hold{}
	r.must(carol, update(&apiv1.UpdateJobRequest{Change: hold}))
	r.must(carol, update(&apiv1.UpdateJobRequest{Change: release}))
	r.must(root, update(&apiv1.UpdateJobRequest{Change: hold}))
	for what, op := range map[string]proto.Message{
		"releasing an operator's hold": update(&apiv1.UpdateJobRequest{Change: release}),
		"setting a priority":           update(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Priority{Priority: 9}}),
		"raising the time limit":       update(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: 7200}}),
		"charging another account":     update(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Account{Account: "biology"}}),
		"starting a step":              stepOf(inside, ""),
		"changing a checkpoint":        &logv1.UpdateCheckpoint{Request: &apiv1.UpdateCheckpointRequest{JobId: inside}},
		"cancelling elsewhere":         &logv1.CancelJobs{JobIds: []uint32{outside}},
	} {
		r.wantRefusal(what, carol, op, permissionDenied)
	}
	if v := r.check(); access.MayReadJobData(v, carol, v.Job(inside)) {
		t.Error("a coordinator reads a job's script and environment")
	}
	r.wantRefusal("cancelling from an untrusted host", userOn("n1", 1002, "carol"), cancel, permissionDenied)
	r.wantRefusal("cancelling with a user token", r.mint(carol, carol, &apiv1.CreateTokenRequest{Role: roleUser}), cancel, permissionDenied)
	r.wantRefusal("cancelling with a coordinator token", r.mint(carol, carol, &apiv1.CreateTokenRequest{}), cancel, "")
}

func TestACoordinatorGivesNoMoreThanTheParentHas(t *testing.T) {
	type request = apiv1.ChangeAccountsRequest
	edit := func(name string, change func(*apiv1.Account)) func(*View) *request {
		return func(v *View) *request {
			account := proto.CloneOf(quota.AccountOf(v, name))
			if account == nil {
				account = &apiv1.Account{Name: name}
			}
			change(account)
			return &request{Accounts: []*apiv1.Account{account}}
		}
	}
	addMember := func(account string, member *apiv1.Membership) func(*View) *request {
		member.User = "dan"
		return edit(account, func(a *apiv1.Account) { a.Users = append(a.Users, member) })
	}
	fixed := func(r *request) func(*View) *request { return func(*View) *request { return r } }
	jobs := func(n uint32) *apiv1.Limits { return &apiv1.Limits{Jobs: &n} }
	gpus := func(n uint32) *apiv1.Limits { return &apiv1.Limits{Gpus: &n} }
	allowed := map[string]func(*View) *request{
		"add a user":                  addMember("physics", &apiv1.Membership{Limits: jobs(4), Qos: []string{"silver"}, Shares: 5}),
		"add a user to a sub-account": addMember("optics", &apiv1.Membership{DefaultQos: "silver"}),
		"remove a user":               edit("physics", func(a *apiv1.Account) { a.Users = nil }),
		"add a sub-account":           edit("lasers", func(a *apiv1.Account) { a.Parent, a.Limits = "optics", gpus(16) }),
		"name a coordinator below":    edit("optics", func(a *apiv1.Account) { a.Coordinators = []string{"alice"} }),
		"remove a sub-account":        fixed(&request{Remove: []string{"account/optics"}}),
	}
	refused := map[string]func(*View) *request{
		"raise the own limit":        edit("physics", func(a *apiv1.Account) { a.Limits = gpus(17) }),
		"drop the own limit":         edit("physics", func(a *apiv1.Account) { a.UserLimits = nil }),
		"raise the own shares":       edit("physics", func(a *apiv1.Account) { a.Shares = 100 }),
		"name a peer":                edit("physics", func(a *apiv1.Account) { a.Coordinators = []string{"alice", "carol"} }),
		"exceed the group limit":     edit("optics", func(a *apiv1.Account) { a.Limits = gpus(17) }),
		"exceed the user limit":      edit("optics", func(a *apiv1.Account) { a.UserLimits = jobs(5) }),
		"exceed it for a member":     addMember("optics", &apiv1.Membership{Limits: jobs(5)}),
		"grant a QOS":                edit("optics", func(a *apiv1.Account) { a.Qos = []string{"gold"} }),
		"grant it as a default":      addMember("optics", &apiv1.Membership{DefaultQos: "gold"}),
		"move a sub-account out":     edit("optics", func(a *apiv1.Account) { a.Parent = "root" }),
		"adopt an account":           edit("biology", func(a *apiv1.Account) { a.Parent = "physics" }),
		"add a top-level account":    edit("lasers", func(*apiv1.Account) {}),
		"adopt jobs by their label":  edit("label", func(a *apiv1.Account) { a.Parent = "physics" }),
		"add a user elsewhere":       addMember("biology", &apiv1.Membership{}),
		"remove the own account":     fixed(&request{Remove: []string{"account/physics"}}),
		"remove another's user":      fixed(&request{Remove: []string{"user/bob"}}),
		"change a QOS":               fixed(&request{Qos: []*apiv1.Qos{{Name: "silver", Priority: 9}}}),
		"reset usage":                fixed(&request{ResetUsage: []string{"physics"}}),
		"make an operator":           fixed(&request{Users: []*apiv1.User{{Name: "alice", DefaultAccount: "physics", AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}}}),
		"take over a user's default": fixed(&request{Users: []*apiv1.User{{Name: "bob", DefaultAccount: "physics"}}}),
	}
	for reason, cases := range map[string]map[string]func(*View) *request{"": allowed, permissionDenied: refused} {
		for what, build := range cases {
			r := newCoordinatorRig(t)
			r.submitTo(bob, "label")
			op := &logv1.ChangeAccounts{Request: build(r.check())}
			r.wantRefusal(what, alice, op, permissionDenied)
			r.wantRefusal(what, carol, op, reason)
		}
	}
}
