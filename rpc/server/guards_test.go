package server

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// guarded is a cluster with enforced accounts, the users ann and bea in account lab below physics, and the operator otto.
type guarded struct {
	*cluster
	root, ann, bea, otto *client.Client
}

// atBothLevels runs a test at the lowest and the highest level at which a controller runs.
func atBothLevels(t *testing.T, test func(*testing.T, guarded)) {
	for _, featureLevel := range []uint32{level.Min, level.Max} {
		t.Run(fmt.Sprint("level ", featureLevel), func(t *testing.T) { test(t, newGuarded(t, featureLevel)) })
	}
}

func newGuarded(t *testing.T, level uint32) guarded {
	return guard(newClusterAt(t, 1, level))
}

func guard(c *cluster) guarded {
	g := guarded{c, c.user(0, "root"), c.user(1000, "ann"), c.user(1001, "bea"), c.user(1002, "otto")}
	c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{
		Accounts: []*apiv1.Account{{Name: "physics"}, {Name: "lab", Parent: "physics", Users: []*apiv1.Membership{{User: "ann"}, {User: "bea"}}}},
		Users:    []*apiv1.User{{Name: "otto", AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}},
		Qos:      []*apiv1.Qos{{Name: "gold"}},
	}}}})
	c.join("n1")
	c.join("n2")
	g.mustConfigure(func(*apiv1.Configuration) {})
	return g
}

func (g guarded) configure(who *client.Client, change func(*apiv1.Configuration)) (*apiv1.ConfigureResponse, error) {
	config := configuration()
	config.Settings.EnforceAccounts = true
	config.Partitions = append(config.Partitions, &apiv1.Partition{Name: "pa", Nodes: "n1"})
	change(config)
	return who.Cluster().Configure(g.t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: config})
}

func (g guarded) mustConfigure(change func(*apiv1.Configuration)) {
	g.t.Helper()
	if _, err := g.configure(g.root, change); err != nil {
		g.t.Fatal(err)
	}
}

func (g guarded) submit(who *client.Client, change func(*apiv1.JobSubmission)) *apiv1.SubmitResult {
	g.t.Helper()
	job := batch("job")
	change(job)
	answer, err := who.Jobs().SubmitJobs(g.t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{job}})
	if err != nil {
		g.t.Fatal(err)
	}
	return answer.Results[0]
}

// update returns the reason of the first refusal, or "".
func (g guarded) update(who *client.Client, request *apiv1.UpdateJobRequest, jobs ...uint32) string {
	g.t.Helper()
	request.RequestId, request.JobIds = client.NewRequestID(), jobs
	answer, err := who.Jobs().UpdateJob(g.t.Context(), request)
	if err != nil {
		g.t.Fatal(err)
	}
	if len(answer.Refusals) == 0 {
		return ""
	}
	return answer.Refusals[0].Reason
}

func (g guarded) job(id uint32) *apiv1.Job { return g.members[0].View().Job(id) }

func (g guarded) setHook(script string) {
	path := filepath.Join(g.t.TempDir(), "hook")
	if err := os.WriteFile(path, []byte("#!/bin/sh\nspec=$(tr -d ' ')\n"+script), 0o755); err != nil {
		g.t.Fatal(err)
	}
	g.mustConfigure(func(c *apiv1.Configuration) { c.Settings.SubmitHook = path })
}

func toPartition(name string) *apiv1.UpdateJobRequest {
	return &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Partition{Partition: name}}
}

func TestAnOperatorIsNeitherOwnerNorAdmin(t *testing.T) {
	atBothLevels(t, func(t *testing.T, g guarded) {
		ctx, id := t.Context(), client.NewRequestID
		job := g.submit(g.ann, func(j *apiv1.JobSubmission) { j.Spec.StdoutPath = "%x.out" }).JobId
		denied := map[string]error{}
		for name, who := range map[string]*client.Client{"otto": g.otto, "root": g.root} {
			_, denied["step by "+name] = who.Jobs().CreateStep(ctx, &apiv1.CreateStepRequest{RequestId: id(), JobId: job,
				Spec: &apiv1.StepSpec{Args: []string{"id"}, WorkDir: "/"}})
			_, denied["outputs by "+name] = who.Jobs().PublishOutputs(ctx, &apiv1.PublishOutputsRequest{RequestId: id(), JobId: job, Json: []byte(`{"a":1}`)})
			_, denied["checkpoint by "+name] = who.Checkpoints().CommitCheckpoint(ctx, &apiv1.CommitCheckpointRequest{RequestId: id(),
				Checkpoint: &apiv1.Checkpoint{JobId: job, Path: "/tmp/c"}})
		}
		_, denied["configure"] = g.configure(g.otto, func(c *apiv1.Configuration) { c.Settings.Prolog = "/tmp/mine" })
		_, denied["level"] = g.otto.Cluster().ChangeMember(ctx, &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_RaiseLevel{RaiseLevel: level.Max}})
		_, denied["member"] = g.otto.Cluster().ChangeMember(ctx, &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_Remove{Remove: "id-c1"}})
		_, denied["another operator"] = g.otto.Accounts().ChangeAccounts(ctx, &apiv1.ChangeAccountsRequest{RequestId: id(),
			Users: []*apiv1.User{{Name: "ann", AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}}})
		for what, err := range denied {
			if reason := errdetail.Reason(err); reason != "PERMISSION_DENIED" && reason != rpc.ReasonNotAllowed {
				t.Errorf("%s: %v", what, err)
			}
		}
		if reason := g.update(g.otto, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Name{Name: "../x"}}, job); reason != "PERMISSION_DENIED" {
			t.Errorf("a name that is part of a path: %q", reason)
		}
		if reason := g.update(g.otto, toPartition("pa"), job); reason != "" {
			t.Errorf("an operator moves a job: %q", reason)
		}
		if _, err := g.otto.Accounts().ChangeAccounts(ctx, &apiv1.ChangeAccountsRequest{RequestId: id(), Accounts: []*apiv1.Account{{Name: "chem"}}}); err != nil {
			t.Errorf("an operator adds an account: %v", err)
		}
	})
}

func TestTopDoesNotCopyAnOperatorsPriority(t *testing.T) {
	atBothLevels(t, func(t *testing.T, g guarded) {
		raised, other := submitOne(t, g.bea, "a"), submitOne(t, g.bea, "b")
		before := g.job(other).Status.Priority
		g.update(g.otto, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Priority{Priority: 4_000_000_000}}, raised)
		g.update(g.bea, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Top{Top: true}}, other)
		if g.job(other).Status.Priority != before || g.job(raised).Status.Priority != 4_000_000_000 {
			t.Errorf("the priorities are %d and %d", g.job(raised).Status.Priority, g.job(other).Status.Priority)
		}
	})
}

func TestTheHookJudgesEveryChange(t *testing.T) {
	atBothLevels(t, func(t *testing.T, g guarded) {
		held := func(j *apiv1.JobSubmission) { j.Spec.Hold, j.Spec.Requeue = true, true }
		job, ended := g.submit(g.ann, held).JobId, g.submit(g.ann, held).JobId
		array := g.submit(g.ann, func(j *apiv1.JobSubmission) { j.Spec.Array = "0-9" }).JobId
		g.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{ended}}}})

		g.setHook(`echo "no $MUSTER_ACTION" >&2; exit 1`)
		elements := toPartition("pa")
		elements.Elements = []*apiv1.ArrayElements{{JobId: array, Indexes: "2-3"}}
		for what, reason := range map[string]string{
			"update":   g.update(g.ann, toPartition("pa"), job),
			"operator": g.update(g.root, toPartition("pa"), job),
			"array":    g.update(g.ann, toPartition("pa"), array),
			"elements": g.update(g.ann, elements),
			"release":  g.update(g.ann, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{}}, job),
			"requeue":  g.update(g.ann, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}, ended),
			"top":      g.update(g.ann, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Top{Top: true}}, array),
		} {
			if reason != rpc.ReasonSubmitHook {
				t.Errorf("%s: %q", what, reason)
			}
		}
		if status := g.job(job).Status; status.Partition != "gpu" || status.Held == 0 {
			t.Errorf("the job was changed: %v", status)
		}
		if reason := g.update(g.ann, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: true}}, array); reason != "" {
			t.Errorf("hold: %q", reason)
		}

		// This hook always prefixes the name, and lowers the priority in partition pa.
		g.setHook(`echo "$spec" | sed 's/"name":"/&site-/; s/"partitions":\["pa"\]/&,"nice":9/'`)
		if reason := g.update(g.ann, toPartition("pa"), job); reason != rpc.ReasonSubmitHook {
			t.Errorf("an update that would escape the hook's edit: %q", reason)
		}
		shorter := &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: 60}}
		if reason := g.update(g.ann, shorter, job); reason != "" || g.job(job).Status.TimeLimitS != 60 {
			t.Errorf("an update that the hook's edits do not concern: %q", reason)
		}
	})
}

func TestABrokenHookDoesNotStopAJobFromRequeueingItself(t *testing.T) {
	g := newGuarded(t, fsm.MaxLevel)
	job := g.submit(g.ann, func(j *apiv1.JobSubmission) { j.Spec.Requeue = true }).JobId
	g.place(job, 1)
	requeue := &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}, Attempt: 1}
	g.setHook("exit 1")
	if reason := g.update(g.ann, requeue, job); reason != rpc.ReasonSubmitHook {
		t.Errorf("a hook that refuses: %q", reason)
	}
	g.setHook("kill -9 $$")
	if reason := g.update(g.ann, requeue, job); reason != "" {
		t.Errorf("a hook that crashes: %q", reason)
	}
}

func (g guarded) reserve(r *apiv1.Reservation) (*apiv1.ChangeReservationResponse, error) {
	r.Name, r.NodeList = "r", "n2"
	r.StartTime, r.EndTime = timestamppb.Now(), timestamppb.New(time.Now().Add(time.Hour))
	return g.otto.Reservations().ChangeReservation(g.t.Context(), &apiv1.ChangeReservationRequest{RequestId: client.NewRequestID(),
		Change: &apiv1.ChangeReservationRequest_Create{Create: r}})
}

func TestAnUpdateIsRefusedLikeTheSameSubmission(t *testing.T) {
	atBothLevels(t, func(t *testing.T, g guarded) {
		if _, err := g.reserve(&apiv1.Reservation{Users: []string{"ann"}}); err != nil {
			t.Fatal(err)
		}
		spec := nodeSpec("n3")
		spec.Features = []string{"fast"}
		g.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{Spec: spec, Instance: instance("n3")}}})
		twoFast := &apiv1.ResourceRequest{NodesMin: 2, Constraint: "fast"}
		components := &apiv1.ResourceRequest{Components: []*apiv1.ResourceRequest{{NodesMin: 1}, twoFast}}
		for what, test := range map[string]struct {
			inSpec func(*apiv1.JobSpec)
			update *apiv1.UpdateJobRequest
		}{
			"feature": {func(s *apiv1.JobSpec) { s.Resources = twoFast },
				&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Resources{Resources: twoFast}}},
			"component": {func(s *apiv1.JobSpec) { s.Resources = components },
				&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Resources{Resources: components}}},
			"reservation too short": {func(s *apiv1.JobSpec) { s.Reservation = "r" },
				&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Reservation{Reservation: "r"}}},
		} {
			twoHours := func(j *apiv1.JobSubmission) { j.Spec.TimeLimitS = 7200 }
			want := g.submit(g.ann, func(j *apiv1.JobSubmission) { twoHours(j); test.inSpec(j.Spec) }).Refusal.GetReason()
			if got := g.update(g.ann, test.update, g.submit(g.ann, twoHours).JobId); got != want || want == "" {
				t.Errorf("%s: the submission gets %q, the update %q", what, want, got)
			}
		}
	})
}

func TestMistypedAccessListsAreReported(t *testing.T) {
	atBothLevels(t, func(t *testing.T, g guarded) {
		deny := func(name string) func(*apiv1.Configuration) {
			return func(c *apiv1.Configuration) { c.Partitions[0].DenyAccounts = []string{name} }
		}
		for _, name := range []string{"lab ", "Lab", "lab,physics", ""} {
			if _, err := g.configure(g.root, deny(name)); errdetail.Reason(err) != "CONFIGURATION_INVALID" {
				t.Errorf("deny_accounts %q: %v", name, err)
			}
		}
		if answer, err := g.configure(g.root, deny("lap")); err != nil || len(answer.Warnings) != 1 {
			t.Errorf("an unknown account: %v, %v", answer, err)
		}
		if answer, err := g.root.Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{}); err != nil || len(answer.AccessWarnings) != 1 {
			t.Errorf("the cluster's warnings: %v, %v", answer.GetAccessWarnings(), err)
		}
		if answer, err := g.configure(g.root, deny("physics")); err != nil || len(answer.Warnings) != 0 {
			t.Errorf("a known account: %v, %v", answer, err)
		}
		if result := g.submit(g.ann, func(*apiv1.JobSubmission) {}); result.Refusal.GetReason() != "ACCOUNT_INVALID" {
			t.Errorf("a sub-account of a denied account: %v", result)
		}
		if _, err := g.reserve(&apiv1.Reservation{Users: []string{"ann,bea"}}); errdetail.Reason(err) != "RESERVATION_INVALID" {
			t.Errorf("a comma in a reservation's user: %v", err)
		}
		if answer, err := g.reserve(&apiv1.Reservation{Users: []string{"root", "Root"}}); err != nil || len(answer.Warnings) != 1 {
			t.Errorf("an unknown user: %v, %v", answer, err)
		}
	})
}

func TestUnfinishedUploadsAreSharedAmongUsers(t *testing.T) {
	for size, share := range map[uint64]int32{1000: 64, 4 << 20: 32} {
		atBothLevels(t, func(t *testing.T, g guarded) {
			var taken atomic.Int32
			var group sync.WaitGroup
			for i := range 80 {
				group.Go(func() {
					piece := &apiv1.PutBlobRequest{Sha256: fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, i))), Size: size, Data: []byte("x")}
					if _, err := g.bea.Cluster().PutBlob(t.Context(), piece); err == nil {
						taken.Add(1)
					}
				})
			}
			group.Wait()
			if taken.Load() != share {
				t.Errorf("%d uploads of %d bytes were begun, want %d", taken.Load(), size, share)
			}
			if result := g.submit(g.ann, func(j *apiv1.JobSubmission) { j.Script = make([]byte, 400<<10) }); result.Refusal != nil {
				t.Errorf("another user's large script: %v", result)
			}
		})
	}
}

func TestLongArgumentsStayWholeAndTheirDisplayIsShortened(t *testing.T) {
	g := newGuarded(t, level.Min)
	args := []string{strings.Repeat("é", 64<<10-1)}
	result := g.submit(g.ann, func(j *apiv1.JobSubmission) { j.Spec.Args, j.Spec.CommandLine = args, "a "+args[0] })
	spec := g.job(result.JobId).GetSpec()
	if !slices.Equal(spec.GetArgs(), args) || !strings.HasSuffix(spec.GetCommandLine(), "é...") {
		t.Errorf("refusal %v, a command line of %d bytes", result.Refusal, len(spec.GetCommandLine()))
	}
}

func TestListsAreCountedBeforeARequestIsDecoded(t *testing.T) {
	g := newGuarded(t, level.Min)
	_, err := g.ann.Jobs().ListJobs(t.Context(), &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{States: make([]apiv1.JobState, 200_000)}})
	if errdetail.Reason(err) != rpc.ReasonTooMany || !strings.Contains(errdetail.Sentence(err), "131073 or more") { // a handler would know the length
		t.Errorf("got %v", err)
	}
}

func TestTheRaiseWarnsOfUsersWhoLoseAQos(t *testing.T) {
	g := newGuarded(t, level.ClosedLists-1)
	g.submit(g.bea, func(j *apiv1.JobSubmission) { j.Spec.Qos = "gold" })
	submitOne(t, g.ann, "plain")
	warnings := strings.Join(clusterconfig.RaiseWarnings(g.leader.View(), level.Min), "\n")
	if !strings.Contains(warnings, "user bea has jobs with QOS gold") || strings.Contains(warnings, "user ann") {
		t.Errorf("the warnings are: %s", warnings)
	}
}
