package control

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// accountsOf is a change that makes alice a member of account lab, whose jobs may have some GPUs.
func accountsOf(gpus uint32) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{
		Accounts: []*apiv1.Account{
			{Name: "lab", Users: []*apiv1.Membership{{User: "alice"}}, Limits: &apiv1.Limits{Gpus: &gpus}},
			{Name: "idle", Users: []*apiv1.Membership{{User: "alice"}}},
		},
		Users: []*apiv1.User{{Name: "alice", DefaultAccount: "lab"}},
	}}}}
}

func tidy(agents []*agent) {
	for _, a := range agents {
		a.tidy.Store(true)
	}
}

// A job waits for its account's limit with a sentence that says so, runs when there is room, and what it used is charged once though another leader came.
func TestAJobWaitsForItsAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{EnforceAccounts: true}, Faults{})
		r.must(accountsOf(8))
		tidy(r.cluster(2))
		first := r.submit(spec(1))
		r.eventually(time.Minute, "the first job runs", r.running(first))
		second := r.submit(spec(1))
		const want = "needs 8 GPUs; account lab may have 8 GPUs at a time; 8 GPUs in use"
		r.eventually(time.Minute, "the second says why it waits", func() bool {
			s := r.job(second).Status
			return s.Reason == apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT && s.Sentence == want
		})
		limit := &apiv1.Obstacle{Kind: apiv1.Obstacle_KIND_TOTAL_LIMIT, Resource: apiv1.Obstacle_RESOURCE_GPUS}
		if got := r.job(second).Status.Obstacle; !proto.Equal(got, limit) {
			t.Errorf("its obstacle is %v, want %v", got, limit)
		}
		time.Sleep(6 * time.Minute)
		gpus := func() uint64 { return r.log.View().Entry("usage/lab/alice").GetUsage().GetGpuS() }
		if used := gpus(); used < 8*290 || used > 8*310 {
			t.Errorf("after six minutes %d GPU-seconds are charged", used)
		}
		r.depose()
		r.lead()
		time.Sleep(6 * time.Minute)
		r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{first}}}})
		a := r.log.View().Attempt(first, 1)
		ran := a.EndTime.AsTime().Sub(a.StartTime.AsTime())
		if used, want := gpus(), 8*uint64((ran+time.Second-1)/time.Second); used != want {
			t.Errorf("%d GPU-seconds are charged for %v; want %d", used, ran, want)
		}
		r.eventually(time.Minute, "the second runs", r.running(second))
		if got := r.job(second).Status.Obstacle; got != nil {
			t.Errorf("a running job has the obstacle %v", got)
		}
		r.end()
	})
}

// A user whose account used less gets ahead of jobs that were submitted before.
func TestSharesDecideTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{Priority: &apiv1.PrioritySettings{FairShareWeight: 1000}}, Faults{})
		r.must(accountsOf(8))
		tidy(r.cluster(1))
		in := func(account string) uint32 {
			s := proto.CloneOf(spec(1))
			s.Account = account
			return r.submit(s)
		}
		first := in("lab")
		r.eventually(time.Minute, "the first job runs", r.running(first))
		second, third := in("lab"), in("idle")
		time.Sleep(10 * time.Minute)
		r.must(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{first}}}})
		r.eventually(time.Minute, "the job of the account that used nothing runs", r.running(third))
		if r.running(second)() {
			t.Error("both run")
		}
		r.end()
	})
}

// The planner knows when running jobs give their part of a limit back, also under a new leader.
func TestALargeJobIsNotPassedForEverInItsAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{EnforceAccounts: true}, Faults{})
		defer r.end()
		r.must(accountsOf(8))
		tidy(r.cluster(4))
		r.contend("g4 t60")
		r.contend("g8 t60")
		r.depose()
		r.lead()
		r.contend("g2 t90")
		r.contend("g2 t30")
		if time.Sleep(time.Minute); r.standing(4) != "R1 P0 P0 R1" {
			t.Error(r.standing(4))
		}
	})
}

func TestAPartitionThatIsNamedTwiceCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{EnforceAccounts: true}, Faults{})
		defer r.end()
		r.must(accountsOf(8))
		job := proto.CloneOf(r.job(r.submit(spec(1))))
		job.Spec.Partitions = []string{"main", "main"}
		m, v := &mirror.Mirror{}, r.log.View()
		m.Follow(v)
		if draws := len(m.TrialJob(v, job).Draws); draws != 1 {
			t.Errorf("it draws %d times on its account", draws)
		}
	})
}
