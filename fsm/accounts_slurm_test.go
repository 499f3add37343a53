package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestTheLowerOfAUsersTwoCountsHolds(t *testing.T) {
	for _, test := range []struct{ group, own, inherited *uint32 }{
		{group: n32(2)}, {group: n32(2), own: n32(5)}, {group: n32(5), own: n32(2)}, {group: n32(5), inherited: n32(2)},
	} {
		r := newRig(t)
		r.bootAt(level.SlurmDetails)
		r.enforce(func(c *apiv1.ChangeAccountsRequest) {
			c.Accounts[0].UserLimits = &apiv1.Limits{Submitted: test.inherited}
			c.Accounts[1].Users[0].GroupSubmitted, c.Accounts[1].Users[0].Limits = test.group, &apiv1.Limits{Submitted: test.own}
		})
		r.submit(alice, batchSpec())
		r.submit(alice, batchSpec())
		r.refusedWith("LIMIT_EXCEEDED", r.do(alice, submission(batchSpec())))
	}
}

func TestNamesOfAccountsAndUsersMayHaveAnAtSign(t *testing.T) {
	account := &apiv1.Account{Name: "lab@h100", Users: []*apiv1.Membership{{User: "alice"}, {User: "ann@EXAMPLE.ORG"}}, Coordinators: []string{"ann@EXAMPLE.ORG"}}
	change := &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{account}}}
	r := newRig(t)
	r.bootAt(level.SlurmDetails - 1)
	r.refusedWith("ACCOUNTS_INVALID", r.do(root, change))

	r = newRig(t)
	r.bootAt(level.SlurmDetails)
	r.enforce(nil)
	r.must(root, change)
	spec := batchSpec()
	spec.Account = account.Name
	r.submit(alice, spec)
	r.check()
}

func TestTheQOSNormalCanBeNamedBesideAnotherDefault(t *testing.T) {
	for at, want := range map[uint32]string{level.SlurmDetails - 1: "QOS_INVALID", level.SlurmDetails: ""} {
		r := newRig(t)
		r.bootAt(at)
		r.enforce(func(c *apiv1.ChangeAccountsRequest) { c.Accounts[1].DefaultQos = "high" })
		spec := batchSpec()
		spec.Qos = "normal"
		if got := reasonOf(r.do(alice, submission(spec)).Submitted[0].Refusal); got != want {
			t.Errorf("at level %d the job got %q, want %q", at, got, want)
		}
	}
}

func TestTheLimitsOfNormalHoldForAJobThatNamesNoQOS(t *testing.T) {
	for at, want := range map[uint32]string{level.SlurmDetails - 1: "", level.SlurmDetails: "LIMIT_EXCEEDED"} {
		r := newRig(t)
		r.bootAt(at)
		r.enforce(func(c *apiv1.ChangeAccountsRequest) {
			c.Qos = append(c.Qos, &apiv1.Qos{Name: "normal", UserLimits: &apiv1.Limits{Submitted: n32(1)}})
			c.Accounts[1].Users[1].DefaultQos = "high"
		})
		r.submit(alice, batchSpec())
		if got := reasonOf(r.do(alice, submission(batchSpec())).Submitted[0].Refusal); got != want {
			t.Errorf("at level %d the second job got %q, want %q", at, got, want)
		}
		if qos := r.m.s.Job(r.submit(bob, batchSpec())).Spec.Qos; qos != "high" {
			t.Errorf("at level %d the default QOS has become %q", at, qos)
		}
	}
}

func TestOnlyAHigherPriorityPreemptsWithinAQOS(t *testing.T) {
	for nice, want := range map[int32]string{0: "", 5: "PREEMPTION_FORBIDDEN", 9: "PREEMPTION_FORBIDDEN"} {
		r := reservedRig(t, 1)
		qos := &apiv1.Qos{Name: "peers", PreemptMode: "requeue", PreemptWithin: true}
		r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Qos: []*apiv1.Qos{qos}}})
		victim, other := runSpec(), runSpec()
		victim.Qos, victim.Nice, other.Qos, other.Nice = qos.Name, 5, qos.Name, nice
		job := r.submit(alice, victim)
		fence := r.start(job, r.placement(1, 0xf, 1))
		if got := reasonOf(r.do(member, preempting(job, fence, r.submit(bob, other), 0)).Refusal); got != want {
			t.Errorf("a job with the nice value %d got %q, want %q", nice, got, want)
		}
	}
}
