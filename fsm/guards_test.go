package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// guardedRig has two nodes, enforced accounts, and bob as an operator by sacctmgr.
func guardedRig(t *testing.T, level uint32) *rig {
	r := newRig(t)
	r.bootAt(level)
	r.enforce(func(c *apiv1.ChangeAccountsRequest) {
		c.Users = []*apiv1.User{{Name: "bob", AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}}
	})
	r.join("n1", 8, 4)
	r.join("n2", 8, 4)
	return r
}

// firstReason returns the reason of a result's first refusal of any kind, or "".
func firstReason(result *logv1.Result) string {
	switch {
	case len(result.Refusals) > 0:
		return result.Refusals[0].Reason
	case len(result.Submitted) > 0:
		return result.Submitted[0].Refusal.GetReason()
	default:
		return result.Refusal.GetReason()
	}
}

func updateOf(job uint32, request *apiv1.UpdateJobRequest) *logv1.UpdateJobs {
	request.JobIds = []uint32{job}
	return &logv1.UpdateJobs{Request: request}
}

func topOf(job uint32) *logv1.UpdateJobs {
	return updateOf(job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Top{Top: true}})
}

func renameOf(job uint32, name string) *logv1.UpdateJobs {
	return updateOf(job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Name{Name: name}})
}

func (r *rig) setPartitionLists(allow, deny []string) {
	config := testConfiguration()
	config.Settings.EnforceAccounts = true
	config.Partitions[0].AllowAccounts, config.Partitions[0].DenyAccounts = allow, deny
	r.must(root, &logv1.Configure{Configuration: config})
}

// Each case must go as before at level 7, where replicas of the released version apply the same log.
func TestApplysGuardsBeginAtLevel8(t *testing.T) {
	for name, test := range map[string]struct {
		act      func(*rig) *logv1.Result
		at7, at8 string
	}{
		"operator starts a step": {at8: "PERMISSION_DENIED", act: func(r *rig) *logv1.Result {
			job := r.submit(alice, batchSpec())
			r.start(job, r.placement(1, 0, 1))
			return r.do(bob, &logv1.CreateStep{JobId: job, Spec: &apiv1.StepSpec{Args: []string{"id"}, WorkDir: "/"}})
		}},
		"operator configures": {at8: "PERMISSION_DENIED", act: func(r *rig) *logv1.Result {
			return r.do(bob, &logv1.Configure{Configuration: testConfiguration()})
		}},
		"operator removes an operator": {at7: "ACCOUNT_IN_USE", at8: "PERMISSION_DENIED", act: func(r *rig) *logv1.Result {
			return r.do(bob, &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{Remove: []string{"user/bob"}}})
		}},
		"operator chooses the output file": {at8: "PERMISSION_DENIED", act: func(r *rig) *logv1.Result {
			spec := batchSpec()
			spec.StdoutPath = "%x"
			return r.do(bob, renameOf(r.submit(alice, spec), ".profile"))
		}},
		"QOS that was not granted": {at8: "QOS_INVALID", act: func(r *rig) *logv1.Result {
			spec := batchSpec()
			spec.Qos = "high"
			return r.do(alice, submission(spec))
		}},
		"no QOS where normal is not listed": {at8: "QOS_INVALID", act: func(r *rig) *logv1.Result {
			r.enforce(func(c *apiv1.ChangeAccountsRequest) { c.Accounts[0].Qos = []string{"high"} })
			return r.do(alice, submission(batchSpec()))
		}},
		"sub-account of a denied account": {at8: "ACCOUNT_INVALID", act: func(r *rig) *logv1.Result {
			r.setPartitionLists([]string{"lab"}, []string{"physics"})
			return r.do(alice, submission(batchSpec()))
		}},
		"sub-account of an allowed account": {at7: "ACCOUNT_INVALID", act: func(r *rig) *logv1.Result {
			r.setPartitionLists([]string{"physics"}, nil)
			return r.do(alice, submission(batchSpec()))
		}},
		"release after access was lost": {at8: "ACCOUNT_INVALID", act: func(r *rig) *logv1.Result {
			spec := batchSpec()
			spec.Hold = true
			job := r.submit(alice, spec)
			r.setPartitionLists(nil, []string{"lab"})
			return r.do(alice, updateOf(job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{}}))
		}},
		"requeue of a running job after access was lost": {at8: "ACCOUNT_INVALID", act: func(r *rig) *logv1.Result {
			spec := batchSpec()
			spec.Requeue = true
			job := r.submit(alice, spec)
			r.start(job, r.placement(1, 0, 1))
			r.setPartitionLists(nil, []string{"lab"})
			return r.do(alice, updateOf(job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}))
		}},
		"upload beyond the user's share": {at8: "UPLOADS_TOO_MANY", act: func(r *rig) (last *logv1.Result) {
			for i := range blobs.MaxUploadsPerUser + 1 {
				last = r.do(alice, &logv1.PutBlob{Piece: &apiv1.PutBlobRequest{Sha256: hashOf(fmt.Append(nil, i)), Size: 9, Data: []byte("x")}})
			}
			return last
		}},
	} {
		for level, want := range map[uint32]string{7: test.at7, 8: test.at8} {
			t.Run(fmt.Sprint(name, " at ", level), func(t *testing.T) {
				r := guardedRig(t, level)
				if result := test.act(r); firstReason(result) != want {
					t.Errorf("got %v, want the refusal %q", result, want)
				}
				r.check()
			})
		}
	}
}

func TestWhatAnOperatorGrantedSurvivesARelease(t *testing.T) {
	r := guardedRig(t, 8)
	job := r.submit(alice, batchSpec())
	r.must(bob, updateOf(job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: 10 * 86400}}))
	r.must(bob, updateOf(job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Priority{Priority: 9}}))
	r.must(alice, updateOf(job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: true}}))
	r.must(alice, updateOf(job, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{}}))
	if status := r.check().Job(job).Status; status.Held != 0 || status.TimeLimitS != 10*86400 || status.Priority != 9 {
		t.Errorf("the job is %v", status)
	}
}

func TestTopNeitherCopiesNorChangesWhatAnOperatorSet(t *testing.T) {
	for _, set := range []*apiv1.UpdateJobRequest{
		{Change: &apiv1.UpdateJobRequest_Priority{Priority: 4_000_000_000}},
		{Change: &apiv1.UpdateJobRequest_Priority{Priority: 5}},
		{Change: &apiv1.UpdateJobRequest_Nice{Nice: -1000}},
		{Change: &apiv1.UpdateJobRequest_Nice{Nice: 1000}},
	} {
		r := guardedRig(t, 8)
		fixed, older, younger := r.submit(alice, batchSpec()), r.submit(alice, batchSpec()), r.submit(alice, batchSpec())
		r.must(bob, updateOf(fixed, set))
		priority := func(job uint32) int64 { return int64(r.m.s.Job(job).Status.Priority) }
		want := priority(fixed)
		r.must(alice, topOf(younger))
		if reason := firstReason(r.do(alice, topOf(fixed))); reason != "PERMISSION_DENIED" {
			t.Errorf("%v: top of the job itself: %q", set, reason)
		}
		if priority(fixed) != want || priority(younger) != records.BasePriority || priority(older) >= records.BasePriority {
			t.Errorf("%v: the priorities are %d, %d, %d", set, priority(fixed), priority(older), priority(younger))
		}
	}
}

func TestAChangedSingletonWaitsForItsNamesake(t *testing.T) {
	singleton := []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON}}
	for _, byRename := range []bool{true, false} {
		r := guardedRig(t, 8)
		spec := batchSpec()
		if byRename {
			spec.Name, spec.Dependencies = "other", singleton
		}
		changed, running := r.submit(alice, spec), r.submit(alice, batchSpec())
		r.start(running, r.placement(1, 0, 1))
		if byRename {
			r.must(alice, renameOf(changed, "job"))
		} else {
			r.must(alice, updateOf(changed, &apiv1.UpdateJobRequest{
				Change: &apiv1.UpdateJobRequest_Dependency{Dependency: &apiv1.DependencyChange{Dependencies: singleton}}}))
		}
		if got := r.check().Job(changed).Status.Dependency; !strings.HasPrefix(got, fmt.Sprint("afterany:", running)) {
			t.Errorf("rename %t: beside a running namesake it waits for %q", byRename, got)
		}
	}
}

func TestARenamedSingletonWaitsUntilAnOlderNamesakeEnds(t *testing.T) {
	r, spec := guardedRig(t, 8), batchSpec()
	spec.Name, spec.Dependencies = "other", []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON}}
	older, renamed := r.submit(alice, batchSpec()), r.submit(alice, spec)
	r.must(alice, renameOf(renamed, "job"))
	waited := r.check().Job(renamed).Status.Dependency
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{older}})
	if waits := r.check().Job(renamed).Status.Dependency; !strings.HasPrefix(waited, "singleton") || waits != "" {
		t.Errorf("it waited for %q, and after the namesake's end for %q", waited, waits)
	}
}

func TestARequeuedSingletonWaitsForTheOneThatTookItsPlace(t *testing.T) {
	r, spec := guardedRig(t, 8), batchSpec()
	spec.Requeue, spec.Dependencies = true, []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON}}
	first, second := r.submit(alice, spec), r.submit(alice, spec)
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{first}})
	r.must(alice, updateOf(first, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}))
	waited := r.check().Job(first).Status.Dependency
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{second}})
	if waits := r.check().Job(first).Status.Dependency; waited == "" || waits != "" {
		t.Errorf("it waited for %q, and after the other's end for %q", waited, waits)
	}
}

func TestTwoUpdatesThatTheHookSawApartAreNotCombined(t *testing.T) {
	r := guardedRig(t, 8)
	job := r.submit(alice, batchSpec())
	first, second := renameOf(job, "a"), renameOf(job, "b")
	first.HookSaw, second.HookSaw = r.check().Revision(), r.check().Revision()
	r.must(alice, first)
	if reason := firstReason(r.do(alice, second)); reason != "JOB_CHANGED" {
		t.Errorf("the second update: %q", reason)
	}
	second.HookSaw = r.check().Revision()
	r.must(alice, second)
}
