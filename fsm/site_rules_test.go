package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// limitedToOneNode has two nodes, of which account physics may have one. It returns a job of alice that runs on n1.
func limitedToOneNode(t *testing.T, at uint32) (r *rig, job uint32, fence *apiv1.Fence) {
	r = newRig(t)
	r.bootAt(at)
	r.enforce(func(c *apiv1.ChangeAccountsRequest) { c.Accounts[0].Limits = &apiv1.Limits{Nodes: n32(1)} })
	r.join("n1", 8, 4)
	r.join("n2", 8, 4)
	job = r.submit(alice, batchSpec())
	return r, job, r.start(job, r.placement(1, 0, 1))
}

func TestASharedNodeCountsOnceAgainstALimit(t *testing.T) {
	r, first, fence := limitedToOneNode(t, level.SharedNodes)
	wantNodes := func(account string, want uint64) {
		t.Helper()
		r.check()
		if got := quota.InUse(&r.m.s.View, tally.Key{Kind: tally.Account, Name: account}).Nodes; got != want {
			t.Errorf("account %s has %d nodes, want %d", account, got, want)
		}
	}
	second, third := r.submit(bob, batchSpec()), r.submit(alice, batchSpec())
	r.refusedWith("QUOTA_REACHED", r.place(second, r.placement(2, 0, 2)))
	secondFence := r.start(second, r.placement(2, 0, 1))
	wantNodes("physics", 1)

	r.finish(first, fence, 0)
	wantNodes("physics", 1)
	r.refusedWith("QUOTA_REACHED", r.place(third, r.placement(4, 0, 2)))
	thirdFence := r.start(third, r.placement(4, 0, 1))

	moved := &apiv1.Account{Name: "lab", Parent: "chem", Users: []*apiv1.Membership{{User: "alice"}, {User: "bob"}}}
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{moved}}})
	wantNodes("physics", 0)
	wantNodes("chem", 1)

	r.finish(second, secondFence, 0)
	r.finish(third, thirdFence, 0)
	wantNodes("chem", 0)
}

func TestBelowItsLevelASharedNodeCountsForEachJob(t *testing.T) {
	r, _, _ := limitedToOneNode(t, level.SharedNodes-1)
	r.refusedWith("QUOTA_REACHED", r.place(r.submit(bob, batchSpec()), r.placement(2, 0, 1)))
}

// withSiteRules enforces accounts, and changes the configuration.
func withSiteRules(t *testing.T, change func(main *apiv1.Partition, settings *apiv1.Settings)) *rig {
	r := newRig(t)
	r.boot()
	r.enforce(nil)
	config := testConfiguration()
	config.Settings.EnforceAccounts = true
	change(config.Partitions[0], config.Settings)
	r.must(root, &logv1.Configure{Configuration: config})
	r.join("n1", 8, 4)
	return r
}

func TestAJobPaysThePricesOfItsPartition(t *testing.T) {
	perCPU, own := &apiv1.Billing{Cpu: 1000}, &apiv1.Billing{Cpu: 100, Gpu: 3000, Node: 500}
	for name, c := range map[string]struct {
		cluster   *apiv1.PrioritySettings
		partition *apiv1.Billing
		want      uint64
	}{
		"the cluster's": {&apiv1.PrioritySettings{Billing: perCPU}, nil, 2000},
		"its own":       {&apiv1.PrioritySettings{Billing: perCPU}, own, 3700},
		"the largest":   {&apiv1.PrioritySettings{BillLargest: true}, own, 3000},
		"free":          {&apiv1.PrioritySettings{Billing: perCPU}, &apiv1.Billing{}, 0},
	} {
		r := withSiteRules(t, func(main *apiv1.Partition, s *apiv1.Settings) { main.Billing, s.Priority = c.partition, c.cluster })
		job := r.submit(alice, batchSpec())
		r.start(job, r.placement(3, 1, 1))
		r.ms += 10_000
		r.must(member, &logv1.Tick{Charge: true})
		shown, billed := r.m.s.Job(job).Status.Price, r.m.s.Entry("usage/lab/alice").GetUsage().GetBilled()
		if shown == nil || *shown != c.want || billed != 10*c.want {
			t.Errorf("%s: the job has paid %d in 10 s, want %d; its status is %v", name, billed, 10*c.want, r.m.s.Job(job).Status)
		}
	}
}

func TestMemoryAboveThePartitionsLimitBringsMoreCPUs(t *testing.T) {
	type request = apiv1.ResourceRequest
	r := withSiteRules(t, func(main *apiv1.Partition, _ *apiv1.Settings) { main.MaxMemoryPerCpuMb = 100 })
	for _, c := range [][2]*request{
		{{MemoryPerCpuMb: 100}, {MemoryPerCpuMb: 100}},
		{{MemoryPerCpuMb: 250, CpusPerTask: 2}, {MemoryPerCpuMb: 84, CpusPerTask: 6}},
		{{MemoryPerNodeMb: 400, CpusPerTask: 4}, {MemoryPerNodeMb: 400, CpusPerTask: 4}},
		{{MemoryPerNodeMb: 401}, {MemoryPerNodeMb: 401, MinCpusPerNode: 5}},
	} {
		spec := batchSpec()
		spec.Resources = c[0]
		if got := r.m.s.Job(r.submit(alice, spec)).Spec.Resources; !proto.Equal(got, c[1]) {
			t.Errorf("%v became %v, want %v", c[0], got, c[1])
		}
	}
}

func TestWithRequeueOnRequestOnlyAJobThatAsksMayBeRequeued(t *testing.T) {
	for _, onRequest := range []bool{false, true} {
		r := withSiteRules(t, func(_ *apiv1.Partition, s *apiv1.Settings) { s.RequeueOnRequest = onRequest })
		for _, asks := range []bool{false, true} {
			spec := batchSpec()
			spec.Requeue, spec.AutomaticRecovery = true, asks
			if got := r.m.s.Job(r.submit(alice, spec)).Spec.Requeue; got != (asks || !onRequest) {
				t.Errorf("with the setting %v, a job that asks (%v) has requeue %v", onRequest, asks, got)
			}
		}
	}
}
