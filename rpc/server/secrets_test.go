package server

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/archive"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

// The property: a secret lives as long as its job needs it, and reaches only its owner. Every variable and argument of zelda's jobs
// has one of these marks.
const (
	variableMark = "marked-variable"
	argumentMark = "marked-argument"
)

// markedBlobs are the environments of zelda's job, of its step and of its evaluations. The first is too large to travel in a recall.
var markedBlobs = [][]byte{
	[]byte("JOB=" + variableMark + "\x00PAD=" + strings.Repeat("x", 20<<10) + "\x00"),
	[]byte("STEP=" + variableMark + "\x00"),
	[]byte("EVALUATION=" + variableMark + "\x00"),
}

func hashOf(blob []byte) string {
	sum := sha256.Sum256(blob)
	return hex.EncodeToString(sum[:])
}

// vault is a cluster with a real history store, in which otto is an operator and cora coordinates zelda's account.
type vault struct {
	guarded
	keeper *archive.Keeper
}

// newVault stamps its commands too early by age, until catchUp.
func newVault(t *testing.T, age time.Duration) vault {
	var v vault
	c := &cluster{t: t, archiveOf: func(r *fakeReplica) Archive {
		v.keeper = archive.New(t.TempDir(), r, slog.New(slog.DiscardHandler))
		return v.keeper
	}}
	c.backdate.Store(int64(age))
	c.start(1, fsm.MaxLevel)
	v.guarded = guarded{c, c.user(0, "root"), c.user(1000, "zelda"), c.user(1001, "bea"), c.user(1002, "otto")}
	c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{
		Accounts: []*apiv1.Account{{Name: "lab", Coordinators: []string{"cora"}}, {Name: "other"}},
		Users:    []*apiv1.User{{Name: "otto", AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}},
	}}}})
	return v
}

var zelda = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Gid: 100, Name: "zelda"}

// startMarkedJob runs a job on n1 that has a mark wherever sbatch and srun can put one. It sends no request ids, whose age is checked.
func (v vault) startMarkedJob() uint32 {
	script := batch("train").Script
	var contents []*logv1.BlobContent
	for _, data := range append([][]byte{script}, markedBlobs...) {
		contents = append(contents, &logv1.BlobContent{Sha256: hashOf(data), Data: data})
	}
	specOf := func(environment []byte) *apiv1.JobSpec {
		spec := batch("train").Spec
		spec.Account, spec.Requeue, spec.ScriptBlob, spec.EnvironmentBlob = "lab", true, hashOf(script), hashOf(environment)
		spec.Args, spec.CommandLine = []string{"--key=" + argumentMark}, "/my scripts/train.sh --key="+argumentMark
		return spec
	}
	spec := specOf(markedBlobs[0])
	spec.Resources.Ntasks = 2
	spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/out"}, ResumeArgs: []string{argumentMark}}
	spec.Evaluation = &apiv1.EvaluationOptions{Job: specOf(markedBlobs[2])}
	spec.Resources.NodesMin = 1
	spec.Roles = []*apiv1.JobRole{{Probe: &apiv1.Probe{Kind: &apiv1.Probe_Command{Command: "check --key=" + argumentMark}}}}
	spec.Evaluation.Job.Roles = []*apiv1.JobRole{{Probe: &apiv1.Probe{Kind: &apiv1.Probe_HttpPath{HttpPath: "/health?key=" + argumentMark}}}}
	submitted := v.apply(zelda, &logv1.Command{Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: contents}}})
	job := submitted.Submitted[0].JobId
	if job == 0 {
		v.t.Fatal(submitted)
	}

	node, epoch := v.join("n1")
	placement := &apiv1.Placement{Epochs: []uint32{epoch}, Groups: []*apiv1.NodeGroup{{Nodes: []uint32{node}, CpuMask: []uint64{3}, MemoryMb: 16, Tasks: 2}}}
	v.apply(memberPrincipal, &logv1.Command{DecidedInTerm: v.term, Op: &logv1.Command_Place{Place: &logv1.Place{JobId: job, Attempt: 1,
		PlacementNumber: 1, Placement: placement, Partition: "gpu"}}})
	v.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{JobId: job,
		Fence: v.members[0].View().Attempt(job, 1).Fence, Prepared: []*apiv1.PreparedNode{{Node: node, Address: "10.0.0.1", Port: 1000}}}}})

	shared := &apiv1.ResourceRequest{Ntasks: 1, Overlap: true}
	part := &apiv1.StepSpec{Resources: shared, Args: []string{"/usr/bin/env", "--", "PART=" + variableMark, "serve", argumentMark}}
	byRank := &apiv1.TaskOptions{Programs: []*apiv1.RankProgram{{Ranks: "0", Args: []string{"worker", argumentMark}}}}
	for _, step := range []*apiv1.StepSpec{
		{Args: []string{"python", argumentMark}, Parts: []*apiv1.StepSpec{part}},
		{Args: []string{"ranks.conf"}, TaskOptions: byRank},
	} {
		step.Name, step.WorkDir, step.Resources, step.EnvironmentBlob = "step", "/", shared, hashOf(markedBlobs[1])
		v.apply(zelda, &logv1.Command{Op: &logv1.Command_CreateStep{CreateStep: &logv1.CreateStep{JobId: job, Spec: step}}})
	}
	return job
}

func (v vault) endJob(job uint32) {
	v.apply(zelda, &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{job}}}})
	view := v.members[0].View()
	node := view.NodeByName("n1")
	reaped := &logv1.TaskReport{JournalId: 1, JobId: job, Fence: view.Attempt(job, 1).Fence,
		Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}}
	v.apply(&apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: "n1"}, &logv1.Command{Op: &logv1.Command_ReportTasks{
		ReportTasks: &logv1.ReportTasks{Node: node.Number, Epoch: node.Epoch, Instance: instance("n1"), Reports: []*logv1.TaskReport{reaped}}}})
}

func (v vault) catchUp() {
	v.backdate.Store(0)
	v.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}})
}

// archiveJob returns when the job has left the state.
func (v vault) archiveJob(job uint32) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { v.keeper.Run(ctx, v.members[0].server) })
	v.t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	waketest.Eventually(v.t.(*testing.T), "the job is archived", func() bool { return v.job(job) == nil })
}

// withToken returns a caller with a new service token of its creator.
func (v vault) withToken(creator *client.Client, request *apiv1.CreateTokenRequest) *client.Client {
	text, err := tokentext.New()
	if err != nil {
		v.t.Fatal(err)
	}
	hash := tokentext.Hash(text)
	request.RequestId, request.SecretSha256 = client.NewRequestID(), hash[:]
	if _, err := creator.Tokens().CreateToken(v.t.Context(), request); err != nil {
		v.t.Fatal(err)
	}
	roots, err := rpc.Roots(v.ca.PEM())
	if err != nil {
		v.t.Fatal(err)
	}
	return v.direct(rpc.CheckingTLS(roots, rpc.RoleController, ""), text)
}

// everythingAbout returns what a caller gets from every procedure that changes nothing, and from each way to name a blob by its hash.
func (v vault) everythingAbout(t *testing.T, caller *client.Client, job uint32) map[string]string {
	answers := map[string]string{}
	for _, method := range apiMethods() {
		waitsForTheEnd := method.Name() == "WaitJob" && !fsm.Ended(v.job(job).GetStatus().GetState()) && v.job(job) != nil
		if method.Input().Fields().ByName("request_id") == nil && !waitsForTheEnd {
			answers[string(method.Name())] = answersAbout(t, caller, method, job)
		}
	}
	read := func(hash string, job uint32) string {
		blob, _ := caller.Cluster().GetBlob(t.Context(), &apiv1.GetBlobRequest{Sha256: hash, JobId: job})
		return string(blob.GetData())
	}
	for _, blob := range markedBlobs {
		hash := hashOf(blob)
		answers["GetBlob"] += read(hash, job) + read(hash, 0)
		if answers["GetBlob"] != "" { // A copy would keep the blob in the state.
			continue
		}
		asEnvironment, asScript := batch("copy"), batch("copy")
		asEnvironment.Spec.EnvironmentBlob = hash
		asScript.Script, asScript.Spec.ScriptBlob = nil, hash
		for _, submission := range []*apiv1.JobSubmission{asEnvironment, asScript} {
			answer, _ := caller.Jobs().SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{submission}})
			for _, result := range answer.GetResults() {
				answers["SubmitJobs"] += read(hash, result.JobId)
			}
		}
	}
	return answers
}

// checkReach asks as every kind of caller. A caller who may see a mark must find it, which shows that the requests reach the job.
func (v vault) checkReach(t *testing.T, job uint32, ownerHasVariables bool) {
	readOnly := func(accounts ...string) *apiv1.CreateTokenRequest {
		return &apiv1.CreateTokenRequest{Role: apiv1.Role_ROLE_READ_ONLY, Accounts: accounts}
	}
	for _, c := range []struct {
		name                 string
		caller               *client.Client
		variables, arguments bool
	}{
		{"another user", v.bea, false, false},
		{"a coordinator", v.user(1003, "cora"), false, false},
		{"an operator", v.otto, false, true},
		{"an admin", v.root, false, true},
		{"an admin's service token", v.withToken(v.root, &apiv1.CreateTokenRequest{}), false, true},
		{"an admin's read-only token", v.withToken(v.root, readOnly()), false, false},
		{"the owner's read-only token for another account", v.withToken(v.ann, readOnly("other")), false, false},
		{"a node that does not run the job", v.agentOf("n2"), false, false},
		{"the owner", v.ann, ownerHasVariables, true},
	} {
		answers := v.everythingAbout(t, c.caller, job)
		for mark, maySee := range map[string]bool{variableMark: c.variables, argumentMark: c.arguments} {
			var showing []string
			for procedure, answer := range answers {
				if strings.Contains(answer, mark) {
					showing = append(showing, procedure)
				}
			}
			if len(showing) > 0 != maySee {
				t.Errorf("%s finds a %s through %v; may see it: %v", c.name, mark, showing, maySee)
			}
		}
	}
}

func requeueRequest() *apiv1.UpdateJobRequest {
	return &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}
}

func TestASecretReachesOnlyItsOwnerAndLivesAsLongAsItsJobNeedsIt(t *testing.T) {
	const day = 24 * time.Hour
	t.Run("running", func(t *testing.T) {
		t.Parallel()
		v := newVault(t, 0)
		job := v.startMarkedJob()
		v.checkReach(t, job, true)
		shown, err := v.bea.Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: job})
		if err != nil || shown.Job.Spec.CommandLine != "/my scripts/train.sh" || !strings.Contains(fmt.Sprint(shown.Steps), `"python"`) {
			t.Errorf("another user must see the script and the programs: %v, %v", shown, err)
		}
	})
	t.Run("archived, and requeued by an operator", func(t *testing.T) {
		t.Parallel()
		v := newVault(t, 29*day)
		job := v.startMarkedJob()
		v.endJob(job)
		v.catchUp()
		v.archiveJob(job)
		v.checkReach(t, job, true)
		if reason := v.update(v.otto, requeueRequest(), job); reason != "" {
			t.Fatalf("a requeue after 29 days is refused with %s", reason)
		}
		if got := v.job(job).Spec.EnvironmentBlob; got != hashOf(markedBlobs[0]) {
			t.Errorf("the requeued job has the environment %q", got)
		}
		v.checkReach(t, job, true)
	})
	t.Run("expired", func(t *testing.T) {
		t.Parallel()
		v := newVault(t, 31*day)
		job := v.startMarkedJob()
		v.endJob(job)
		v.catchUp()
		v.archiveJob(job)
		v.checkReach(t, job, false)
		if reason := v.update(v.ann, requeueRequest(), job); reason != "ENVIRONMENT_EXPIRED" {
			t.Errorf("a requeue after 31 days gives %q", reason)
		}
		if _, err := v.ann.Cluster().GetBlob(t.Context(), &apiv1.GetBlobRequest{JobId: job, Sha256: hashOf(batch("train").Script)}); err != nil {
			t.Errorf("the script, from which the job is submitted again, is gone: %v", err)
		}
		v.checkReach(t, job, false)
	})
}
