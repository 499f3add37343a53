package fsm

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
)

func n32(n uint32) *uint32 { return &n }

// enforce turns limits on, and makes alice and bob members of account lab below physics.
func (r *rig) enforce(change func(*apiv1.ChangeAccountsRequest)) {
	r.t.Helper()
	config := testConfiguration()
	config.Settings.EnforceAccounts, config.Settings.Licenses = true, []*apiv1.License{{Name: "matlab", Count: 2}}
	r.must(root, &logv1.Configure{Configuration: config})
	request := &apiv1.ChangeAccountsRequest{
		Accounts: []*apiv1.Account{
			{Name: "physics"}, {Name: "lab", Parent: "physics", Users: []*apiv1.Membership{{User: "alice"}, {User: "bob"}}}, {Name: "chem"},
		},
		Qos: []*apiv1.Qos{{Name: "high", Priority: 10}},
	}
	if change != nil {
		change(request)
	}
	r.must(root, &logv1.ChangeAccounts{Request: request})
}

// grantHigh lets every account use the QOS high.
func grantHigh(c *apiv1.ChangeAccountsRequest) {
	c.Accounts = append(c.Accounts, &apiv1.Account{Name: "root", Qos: []string{"normal", "high"}})
}

func (r *rig) refusedWith(reason string, result *logv1.Result) string {
	r.t.Helper()
	refusal := result.Refusal
	if refusal == nil && len(result.Submitted) > 0 {
		refusal = result.Submitted[0].Refusal
	}
	if refusal.GetReason() != reason {
		r.t.Fatalf("answered %v, not %s", result, reason)
	}
	return refusal.Sentence
}

func (r *rig) place(job uint32, p *apiv1.Placement) *logv1.Result {
	r.t.Helper()
	return r.do(member, &logv1.Place{JobId: job, Attempt: r.m.s.Job(job).Status.Attempt + 1, PlacementNumber: 1, Placement: p, Partition: "main"})
}

func submission(spec *apiv1.JobSpec) *logv1.SubmitJobs {
	return &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blobOf(script)}}
}

func TestPlacementsInOneEntryDoNotExceedALimitTogether(t *testing.T) {
	r := newRig(t)
	r.boot()
	r.enforce(func(c *apiv1.ChangeAccountsRequest) { c.Accounts[0].Limits = &apiv1.Limits{Gpus: n32(6)} })
	r.join("n1", 8, 4)
	r.join("n2", 8, 4)
	a, b := r.submit(alice, batchSpec()), r.submit(bob, batchSpec())
	if spec := r.m.s.Job(a).Spec; spec.Account != "lab" {
		t.Fatalf("the account is %q", spec.Account)
	}
	place := func(job, node uint32) *logv1.Command {
		return command(&logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Partition: "main", Placement: r.placement(1, 15, node)})
	}
	results := r.entry(place(a, 1), place(b, 2))
	if results[0].Refusal != nil {
		t.Fatal(results[0].Refusal)
	}
	if got := r.refusedWith("QUOTA_REACHED", results[1]); got != "account physics may have 6 GPUs at a time and has 4; the job needs 4" {
		t.Errorf("%q", got)
	}
	r.check()
}

func TestWhatRunningJobsMayStillUseCounts(t *testing.T) {
	r := newRig(t)
	r.boot()
	minutes := uint64(100)
	r.enforce(func(c *apiv1.ChangeAccountsRequest) {
		c.Accounts[1].Users[0].Limits = &apiv1.Limits{GpuMinutes: &minutes}
	})
	r.join("n1", 8, 4)
	limited := func(s uint32) uint32 {
		spec := batchSpec()
		spec.TimeLimitS = s
		return r.submit(alice, spec)
	}
	first, second := limited(3600), limited(3600)
	fence := r.start(first, r.placement(1, 1, 1))
	if got := r.refusedWith("QUOTA_REACHED", r.place(second, r.placement(2, 2, 1))); got !=
		"user alice in account lab may use a total of 100 GPU-minutes, and 60 are used or held by its jobs; the job needs 60" {
		t.Errorf("%q", got)
	}
	r.ms += 600_000
	r.must(member, &logv1.Tick{Charge: true})
	r.check()
	r.refusedWith("QUOTA_REACHED", r.place(second, r.placement(2, 2, 1))) // Charged or promised: it is the same.
	r.ms += 600_500
	r.must(member, &logv1.EndAttempt{JobId: first, Fence: fence, Failure: apiv1.FailureClass_FAILURE_CLASS_CANCELLED})
	r.check()
	if result := r.place(second, r.placement(2, 2, 1)); result.Refusal != nil {
		t.Errorf("with %+v in use: %v", r.m.s.Sums().Of(tally.Key{Kind: tally.Member, Name: "lab", Of: "alice"}), result.Refusal)
	}
	if u := r.m.s.Entry("usage/lab/alice").GetUsage(); u.GetGpuS() != 1201 {
		t.Errorf("used %v", u)
	}
}

func TestLimitsOfSubmission(t *testing.T) {
	r := newRig(t)
	r.boot()
	r.enforce(func(c *apiv1.ChangeAccountsRequest) {
		c.Accounts[1].UserLimits = &apiv1.Limits{Submitted: n32(1), JobTimeS: n32(600), JobNodes: n32(3)}
		grantHigh(c)
		c.Qos[0].DenyOnLimit, c.Qos[0].Limits = true, &apiv1.Limits{Gpus: n32(4)}
	})
	for name, c := range map[string]struct {
		change func(*apiv1.JobSpec)
		reason string
	}{
		"time":    {func(s *apiv1.JobSpec) { s.TimeLimitS = 601 }, "LIMIT_EXCEEDED"},
		"nodes":   {func(s *apiv1.JobSpec) { s.Resources = &apiv1.ResourceRequest{NodesMin: 4} }, "LIMIT_EXCEEDED"},
		"denied":  {func(s *apiv1.JobSpec) { s.Qos, s.Resources = "high", &apiv1.ResourceRequest{GpusTotal: 5} }, "LIMIT_EXCEEDED"},
		"account": {func(s *apiv1.JobSpec) { s.Account = "chem" }, "ACCOUNT_INVALID"},
		"qos":     {func(s *apiv1.JobSpec) { s.Qos = "low" }, "QOS_INVALID"},
		"licence": {func(s *apiv1.JobSpec) {
			s.Resources = &apiv1.ResourceRequest{Licenses: []*apiv1.LicenseRequest{{Name: "x", Count: 1}}}
		}, "LICENSE_INVALID"},
		"licences": {func(s *apiv1.JobSpec) {
			s.Resources = &apiv1.ResourceRequest{Licenses: []*apiv1.LicenseRequest{{Name: "matlab", Count: 3}}}
		}, "LICENSE_INVALID"},
	} {
		spec := batchSpec()
		c.change(spec)
		t.Logf("%s: %s", name, r.refusedWith(c.reason, r.do(alice, submission(spec))))
	}
	job := r.submit(alice, batchSpec())
	if limit := r.m.s.Job(job).Status.TimeLimitS; limit != 600 {
		t.Errorf("a job without a time limit got %d s", limit)
	}
	if got := r.refusedWith("LIMIT_EXCEEDED", r.do(alice, submission(batchSpec()))); got !=
		"user alice in account lab may have 1 jobs that wait or run, and has 1; 1 more are submitted" {
		t.Errorf("%q", got)
	}
	r.refusedWith("ACCOUNT_INVALID", r.do(&apiv1.Principal{Kind: userKind, Uid: 5, Name: "eve"}, submission(batchSpec())))
	r.check()
}

func TestAWaitingJobMovesToAnotherAccount(t *testing.T) {
	r := newRig(t)
	r.boot()
	r.enforce(func(c *apiv1.ChangeAccountsRequest) {
		c.Accounts[2].Users = []*apiv1.Membership{{User: "alice"}}
		grantHigh(c)
	})
	job := r.submit(alice, batchSpec())
	move := func(account string) *apiv1.UpdateJobRequest {
		return &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Account{Account: account}}
	}
	r.must(alice, &logv1.UpdateJobs{Request: move("chem")})
	if refused := r.do(alice, &logv1.UpdateJobs{Request: move("physics")}).Refusals; len(refused) != 1 || refused[0].Reason != "ACCOUNT_INVALID" {
		t.Errorf("%v", refused)
	}
	r.must(root, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Qos{Qos: "high"}}})
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{
		{Name: "chem", Users: []*apiv1.Membership{{User: "alice"}}, UserLimits: &apiv1.Limits{JobNodes: n32(2)}}}}})
	larger := &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Resources{Resources: &apiv1.ResourceRequest{NodesMin: 3}}}
	if refused := r.do(alice, &logv1.UpdateJobs{Request: larger}).Refusals; len(refused) != 1 || refused[0].Reason != "LIMIT_EXCEEDED" {
		t.Errorf("%v", refused)
	}
	if s := r.m.s.Job(job).Spec; s.Account != "chem" || s.Qos != "high" || r.m.s.Sums().Submitted("lab") != 0 || r.m.s.Sums().Submitted("chem") != 1 {
		t.Errorf("%v", s)
	}
	r.check()
}

func TestLicencesAreHeldWhileAJobHasNodes(t *testing.T) {
	r := newRig(t)
	r.boot()
	r.enforce(nil)
	r.join("n1", 8, 4)
	spec := batchSpec()
	spec.Resources = &apiv1.ResourceRequest{Licenses: []*apiv1.LicenseRequest{{Name: "matlab", Count: 2}}}
	a, b := r.submit(alice, proto.Clone(spec).(*apiv1.JobSpec)), r.submit(alice, spec)
	fence := r.start(a, r.placement(1, 0, 1))
	if got := r.refusedWith("QUOTA_REACHED", r.place(b, r.placement(2, 0, 1))); got != "licence matlab has 2 units and 2 are in use; the job needs 2" {
		t.Errorf("%q", got)
	}
	r.must(member, &logv1.EndAttempt{JobId: a, Fence: fence, Failure: apiv1.FailureClass_FAILURE_CLASS_CANCELLED})
	r.refusedWith("QUOTA_REACHED", r.place(b, r.placement(2, 0, 1))) // Its processes may still use it.
	r.report(1, a, fence, &logv1.AttemptReaped{})
	if result := r.place(b, r.placement(2, 0, 1)); result.Refusal != nil {
		t.Error(result.Refusal)
	}
	r.check()
}

func TestAccountsChangeAsAWholeOrNotAtAll(t *testing.T) {
	r := newRig(t)
	r.boot()
	r.enforce(nil)
	job := r.submit(alice, batchSpec())
	before := clusterconfig.AccountsChanged(&r.m.s.View)
	for name, c := range map[string]struct {
		request *apiv1.ChangeAccountsRequest
		reason  string
	}{
		"below itself":   {&apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{{Name: "physics", Parent: "lab"}}}, "ACCOUNTS_INVALID"},
		"unknown parent": {&apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{{Name: "bio"}, {Name: "x", Parent: "y"}}}, "ACCOUNTS_INVALID"},
		"unknown qos":    {&apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{{Name: "bio", Qos: []string{"x"}}}}, "ACCOUNTS_INVALID"},
		"a circle":       {&apiv1.ChangeAccountsRequest{Qos: []*apiv1.Qos{{Name: "a", Preempts: []string{"b"}}, {Name: "b", Preempts: []string{"a"}}}}, "ACCOUNTS_INVALID"},
		"upper case":     {&apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{{Name: "Bio"}}}, "ACCOUNTS_INVALID"},
		"slash":          {&apiv1.ChangeAccountsRequest{Users: []*apiv1.User{{Name: "a/b"}}}, "ACCOUNTS_INVALID"},
		"has accounts":   {&apiv1.ChangeAccountsRequest{Remove: []string{"account/physics"}}, "ACCOUNTS_INVALID"},
		"has jobs":       {&apiv1.ChangeAccountsRequest{Remove: []string{"account/lab"}}, "ACCOUNT_IN_USE"},
		"is a member":    {&apiv1.ChangeAccountsRequest{Remove: []string{"user/bob"}}, "ACCOUNT_IN_USE"},
		"root":           {&apiv1.ChangeAccountsRequest{Remove: []string{"account/root"}}, "ACCOUNTS_INVALID"},
		"changed":        {&apiv1.ChangeAccountsRequest{Expected: &apiv1.Revision{Incarnation: 1, Index: 1}}, "ACCOUNTS_CHANGED"},
	} {
		t.Logf("%s: %s", name, r.refusedWith(c.reason, r.do(root, &logv1.ChangeAccounts{Request: c.request})))
	}
	if r.m.s.Entry("account/bio") != nil || records.CompareRevisions(before, clusterconfig.AccountsChanged(&r.m.s.View)) != 0 {
		t.Error("a refused change left something")
	}
	r.refusedWith("PERMISSION_DENIED", r.do(alice, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{}}))
	r.must(root, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{
		Users: []*apiv1.User{{Name: "alice", AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}}, Expected: before,
	}})
	if u := r.m.s.Entry("user/alice").GetUser(); u.DefaultAccount != "lab" || !access.IsOperator(&r.m.s.View, alice) {
		t.Errorf("alice is %v", u)
	}
	// The sums follow when an account moves.
	r.must(alice, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{
		Accounts: []*apiv1.Account{{Name: "lab", Parent: "chem", Users: []*apiv1.Membership{{User: "alice"}}}}, Remove: []string{"account/physics", "user/bob"}}})
	if sum := r.m.s.Sums().Of(tally.Key{Name: "chem"}); sum.Submitted != 1 {
		t.Errorf("chem has %+v with job %d", sum, job)
	}
	r.check()
}

// bounded prepares a walk in which limits are tight.
func bounded(w *walk) {
	w.enforce(func(c *apiv1.ChangeAccountsRequest) {
		minutes := uint64(3000)
		c.Accounts[0].Limits = &apiv1.Limits{Gpus: n32(5), Cpus: n32(14), CpuMinutes: &minutes}
		c.Accounts[1].Users[0].Limits = &apiv1.Limits{Jobs: n32(2)}
		c.Accounts[1].DefaultQos = "high"
		c.Qos[0].AccountLimits = &apiv1.Limits{Nodes: n32(3)}
	})
}

// exceeded looks at every attempt for what is in use beyond the limits that bounded sets: it counts without fsm/tally.
func exceeded(v *View) error {
	var gpus, cpus uint64
	jobs, distinct := 0, map[uint32]bool{}
	for j := range v.Jobs(0) {
		a := v.Attempt(j.Id, j.Status.Attempt)
		if a == nil || j.Status.State != jobConfiguring && j.Status.State != jobRunning {
			continue
		}
		if j.Owner.User == "alice" {
			jobs++
		}
		for _, g := range a.Placement.Groups {
			n := uint64(len(g.Nodes))
			cpus, gpus = cpus+n*shape.Count(g.CpuMask), gpus+n*shape.Count(g.GpuMask)
			for _, node := range g.Nodes {
				distinct[node] = true
			}
		}
	}
	if nodes := len(distinct); gpus > 5 || cpus > 14 || nodes > 3 || jobs > 2 {
		return fmt.Errorf("%d GPUs, %d CPUs, %d nodes, %d jobs of alice are in use", gpus, cpus, nodes, jobs)
	}
	return nil
}

// meter remembers what nodes had used when they left a running attempt.
type meter struct {
	placements map[uint64]*apiv1.Placement
	cpus, gpus uint64
}

func devicesOf(p *apiv1.Placement) (cpus, gpus uint64) {
	for _, g := range p.GetGroups() {
		cpus, gpus = cpus+uint64(len(g.Nodes))*shape.Count(g.CpuMask), gpus+uint64(len(g.Nodes))*shape.Count(g.GpuMask)
	}
	return cpus, gpus
}

// charged compares the recorded use with that of every attempt, from its start to its end or to when it was charged last.
func (m *meter) charged(v *View) error {
	var cpus, gpus uint64
	for j := range v.Jobs(0) {
		for a := range v.Attempts(j.Id) {
			if a.StartTime == nil {
				continue
			}
			ms := tally.Charged(a) * 1000
			if a.EndTime != nil {
				ms = uint64(max(0, records.Nanos(a.EndTime)-records.Nanos(a.StartTime)) / 1e6)
			}
			hasCPUs, hasGPUs := devicesOf(a.Placement)
			cpus, gpus = cpus+hasCPUs*((ms+999)/1000), gpus+hasGPUs*((ms+999)/1000)
			key := state.PackAttempt(a.JobId, a.Number)
			if hadCPUs, hadGPUs := devicesOf(m.placements[key]); hadCPUs > hasCPUs {
				ran := uint64(records.Nanos(v.Now())-records.Nanos(a.StartTime)) / 1e9
				m.cpus, m.gpus = m.cpus+(hadCPUs-hasCPUs)*ran, m.gpus+(hadGPUs-hasGPUs)*ran
			}
			m.placements[key] = a.Placement
		}
	}
	cpus, gpus = cpus+m.cpus, gpus+m.gpus
	var had, hadGPUs uint64
	for e := range v.Entries(state.EntryUsage) {
		if u := e.GetUsage(); u.Qos == "" {
			had, hadGPUs = had+u.CpuS, hadGPUs+u.GpuS
		}
	}
	if had != cpus || hadGPUs != gpus {
		return fmt.Errorf("%d CPU-seconds and %d GPU-seconds were charged; attempts used %d and %d", had, hadGPUs, cpus, gpus)
	}
	return nil
}

// limitedWalk runs random commands under tight limits and returns the first violation.
func limitedWalk(t testing.TB, seed int64, seen map[string]int, options ...Option) error {
	w := newWalk(t, seed, options...)
	bounded(w)
	use := meter{placements: map[uint64]*apiv1.Placement{}}
	for i := range steps {
		cmd, minted := w.next()
		if cmd.RequestId != "" {
			w.sent = append(w.sent, sent{cmd, minted})
		}
		if p := cmd.GetPlace(); p != nil {
			p.Spares = nil // What spares cost depends on when they were given back.
		}
		if i%7 == 0 {
			cmd = command(&logv1.Tick{Charge: true})
		}
		if refusal := w.entry(cmd)[0].Refusal; refusal != nil {
			seen[refusal.Reason]++
		}
		v := w.m.Publish()
		for _, check := range []func(*View) error{CheckInvariants, exceeded, use.charged} {
			if err := check(v); err != nil {
				return fmt.Errorf("seed %d: after %.300s: %w", seed, text(cmd), err)
			}
		}
	}
	for e := range w.m.s.Entries(state.EntryUsage) {
		seen[strings.Split(e.Key, "/")[1]]++
	}
	return nil
}

func TestLimitsHoldAndUseIsChargedOnce(t *testing.T) {
	seen := make(map[string]int)
	for seed := range int64(walks) {
		if err := limitedWalk(t, seed, seen); err != nil {
			t.Fatal(err)
		}
	}
	if seen["QUOTA_REACHED"] < 10 || seen["lab"] == 0 || seen["+qos"] == 0 {
		t.Errorf("the walks saw %v", seen)
	}
}

// The planner heeds these, too; but they may have changed since it looked.
func TestAPlacementIsHeldAgainstThePartitionsListsAndTheLimitsOfOneJob(t *testing.T) {
	r, spec := twoNodes(t), batchSpec()
	r.enforce(func(c *apiv1.ChangeAccountsRequest) { c.Accounts[0].Limits = &apiv1.Limits{JobGpus: n32(2)} })
	config := proto.CloneOf(r.m.s.Configuration())
	config.Partitions = append(config.Partitions, &apiv1.Partition{Name: "theirs", Nodes: "n1", AllowAccounts: []string{"chem"}})
	r.must(root, &logv1.Configure{Configuration: config})
	spec.Partitions = []string{"theirs", "main"}
	job := r.submit(alice, spec)
	r.refusedWith("ACCOUNT_INVALID", r.do(member, &logv1.Place{JobId: job, Attempt: 1, PlacementNumber: 1, Placement: r.placement(1, 1, 1), Partition: "theirs"}))
	r.refusedWith("QUOTA_REACHED", r.place(job, r.placement(1, 7, 1)))
	r.start(job, r.placement(1, 3, 1))
	r.check()
}

func TestAJobThatHasEndedReturnsOnlyIfItCouldBeSubmitted(t *testing.T) {
	for reason, change := range map[string]func(*apiv1.ChangeAccountsRequest){
		"":               nil,
		"LIMIT_EXCEEDED": func(c *apiv1.ChangeAccountsRequest) { c.Accounts[0].Limits = &apiv1.Limits{Submitted: n32(1)} },
		"QOS_INVALID":    func(c *apiv1.ChangeAccountsRequest) { c.Accounts[0].Qos = []string{"normal"} },
	} {
		r, spec := twoNodes(t), batchSpec()
		r.enforce(grantHigh)
		spec.Qos, spec.Requeue = "high", true
		job := r.submit(alice, spec)
		r.must(alice, &logv1.CancelJobs{JobIds: []uint32{job}})
		r.submit(alice, batchSpec())
		r.enforce(change)
		result := r.do(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}})
		if append(result.Refusals, nil)[0].GetReason() != reason {
			t.Errorf("%v, want %q", result, reason)
		}
	}
}
