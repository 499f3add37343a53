package server

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"maps"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// The ids are long, so that they can be searched for in any answer.
const (
	neverSubmitted = 6_600_001
	secretRunning  = 7_700_001
	secretArray    = 7_700_002
	beasJob        = 7_700_003
)

// answerNamingSecrets is a planner whose every answer names the secret jobs.
func answerNamingSecrets(q *peerv1.AskPlanRequest) *peerv1.AskPlanResponse {
	text := fmt.Sprintf("job %d will be preempted for it", secretRunning)
	answer := &peerv1.AskPlanResponse{}
	switch {
	case q.GetStarts() != nil:
		answer.Answer = &peerv1.AskPlanResponse_Starts{Starts: &apiv1.ListStartsResponse{Starts: []*apiv1.ExpectedStart{{JobId: secretArray}, {JobId: beasJob}}}}
	case q.GetExplain() != nil:
		answer.Answer = &peerv1.AskPlanResponse_Explain{Explain: &apiv1.ExplainJobResponse{
			Sentence: text, Groups: []*apiv1.MissingNodes{{JobIds: []uint32{secretRunning}}}}}
	case q.GetTry() != nil:
		answer.Answer = &peerv1.AskPlanResponse_Try{Try: &apiv1.TryJobResponse{Sentence: text}}
	default:
		answer.Answer = &peerv1.AskPlanResponse_Drain{Drain: &apiv1.PlanDrainResponse{
			LostGpuS: secretRunning, // The total is as secret as the id.
			Running:  []*apiv1.DisturbedJob{{JobId: secretRunning, LostGpuS: secretRunning}}, Waiting: []*apiv1.DisturbedJob{{JobId: secretArray}}}}
	}
	return answer
}

// newSecretive returns a cluster in which zelda has a running job and a pending array, and bea a job that waits behind the array.
func newSecretive(t *testing.T) guarded {
	c := newCluster(t, 1)
	c.members[0].control.namesSecrets.Store(true)
	c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{Incarnation: 2, JobIdsAbove: secretRunning - 1}}})
	g := guarded{c, c.user(0, "root"), c.user(1000, "zelda"), c.user(1001, "bea"), c.user(1002, "otto")}
	c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: &apiv1.ChangeAccountsRequest{
		Accounts: []*apiv1.Account{{Name: "physics", Coordinators: []string{"cora"}}, {Name: "lab", Parent: "physics"}},
		Users:    []*apiv1.User{{Name: "otto", AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR}},
	}}}})
	node, _ := c.join("n1")
	g.submit(g.ann, func(j *apiv1.JobSubmission) { j.Spec.Name, j.Spec.Account = "topsecret", "lab" })
	g.submit(g.ann, func(j *apiv1.JobSubmission) { j.Spec.Name, j.Spec.Array = "topsecret", "0-3" })
	g.submit(g.bea, func(*apiv1.JobSubmission) {})
	fence := c.place(secretRunning, node)
	c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{
		JobId: secretRunning, Fence: fence, Prepared: []*apiv1.PreparedNode{{Node: node, Address: "10.0.0.1", Port: 1000}}}}})
	c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_ExplainJobs{ExplainJobs: &logv1.ExplainJobs{Reasons: []*logv1.JobReason{{
		JobId: beasJob, Reason: apiv1.WaitReason_WAIT_REASON_PRIORITY, Sentence: fmt.Sprintf("waits behind job %d", secretArray)}}}}})
	return g
}

func (g guarded) changeSettings(change func(*apiv1.Settings)) {
	g.t.Helper()
	config := configuration()
	change(config.Settings)
	g.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: config}}})
}

func (g guarded) makeJobsPrivate() {
	g.changeSettings(func(s *apiv1.Settings) { s.PrivateJobs = true })
}

// apiMethods returns the procedures of the public API.
func apiMethods() []protoreflect.MethodDescriptor {
	return slices.Concat(methodsOf("muster.api.v1"), methodsOf("muster.query.v1"))
}

func methodsOf(protoPackage protoreflect.FullName) (all []protoreflect.MethodDescriptor) {
	protoregistry.GlobalFiles.RangeFilesByPackage(protoPackage, func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				all = append(all, methods.Get(j))
			}
		}
		return true
	})
	return all
}

// requestsAbout has, beyond what fillJobIDs finds by itself, the requests that get past a handler's first checks. JOB is the job's id.
var requestsAbout = map[protoreflect.Name][]string{
	"GetStep":          {`{"jobId":JOB,"stepId":4294967291}`},
	"CreateStep":       {`{"jobId":JOB,"spec":{"args":["true"],"workDir":"/"}}`},
	"PublishOutputs":   {`{"jobId":JOB,"json":"e30="}`},
	"GetOutputs":       {`{"jobId":JOB,"arrayIndex":1}`},
	"GetRoles":         {`{"jobId":JOB,"name":"none"}`},
	"CommitCheckpoint": {`{"checkpoint":{"jobId":JOB,"path":"/c"}}`},
	"UpdateCheckpoint": {`{"jobId":JOB,"path":"/c","pin":true}`},
	"PlanDrain":        {`{"nodes":"n1"}`},
	"ListJobs":         {`{"brief":true,"allSteps":true}`, `{"steps":true}`, `{"page":{"token":"AAAAAQ"}}`, `{"brief":true,"page":{"token":"AAAAAQ"}}`},
	"SearchJobs":       {`{"filter":{"arrayJobId":JOB}}`, `{"filter":{"nameContains":"top"}}`, `{"filter":{"node":"n1"}}`, `{"historyBefore":JOB}`},
	"WatchJobs":        {`{"after":{"incarnation":2,"index":3}}`},
	"TryJob":           {`{"spec":{"name":"x","kind":"JOB_KIND_RUN","args":["true"],"workDir":"/"}}`},
	"UpdateJob": {`{"jobIds":[JOB],"hold":true}`, `{"jobIds":[JOB],"top":true}`, `{"jobIds":[JOB],"role":{"name":"none"}}`,
		`{"elements":[{"jobId":JOB,"indexes":"1"}],"hold":true}`},
	"CancelJobs": {`{"filter":{"elements":[{"jobId":JOB,"indexes":"1"}]}}`, `{"filter":{"jobIds":[JOB],"names":["topsecret"]}}`},
}

var jobPlaceholder = regexp.MustCompile(`\bJOB\b`)

// fillJobIDs names a job wherever a request or its filter can.
func fillJobIDs(request protoreflect.Message, job uint32) {
	fields := request.Descriptor().Fields()
	if field := fields.ByName("job_id"); field != nil {
		request.Set(field, protoreflect.ValueOfUint32(job))
	}
	if field := fields.ByName("job_ids"); field != nil {
		request.Mutable(field).List().Append(protoreflect.ValueOfUint32(job))
	}
	if field := fields.ByName("filter"); field != nil {
		fillJobIDs(request.Mutable(field).Message(), job)
	}
}

// answersAbout returns all that a caller gets from a procedure: for an empty request, and for each request that names a job.
func answersAbout(t *testing.T, caller *client.Client, method protoreflect.MethodDescriptor, job uint32) string {
	requests := []proto.Message{newMessage(method.Input()), newMessage(method.Input())}
	fillJobIDs(requests[1].ProtoReflect(), job)
	for _, text := range requestsAbout[method.Name()] {
		request := newMessage(method.Input())
		if err := protojson.Unmarshal([]byte(jobPlaceholder.ReplaceAllString(text, fmt.Sprint(job))), request); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		requests = append(requests, request)
	}
	var answers strings.Builder
	for _, request := range requests {
		fmt.Fprintln(&answers, callByName(t, caller, method, request))
	}
	return answers.String()
}

// callByName returns the error or the first response as text, without the fields that change with every call.
func callByName(t *testing.T, caller *client.Client, method protoreflect.MethodDescriptor, request proto.Message) string {
	if field := method.Input().Fields().ByName("request_id"); field != nil {
		request.ProtoReflect().Set(field, protoreflect.ValueOfString(client.NewRequestID()))
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	spec := connect.Spec{Procedure: fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name()), StreamType: connect.StreamTypeUnary}
	if method.IsStreamingServer() {
		spec.StreamType = connect.StreamTypeServer
	}
	stream, err := caller.Transport().NewClientStream(ctx, spec)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if err := stream.Send(request); err != nil {
		t.Fatal(err)
	}
	response := newMessage(method.Output())
	if err := stream.Receive(response); err != nil {
		return fmt.Sprintf("%s: %s", errdetail.Reason(err), errdetail.Sentence(err))
	}
	for _, name := range []protoreflect.Name{"info", "revision", "digest", "members", "start_time", "end_time"} {
		if field := method.Output().Fields().ByName(name); field != nil {
			response.ProtoReflect().Clear(field)
		}
	}
	return prototext.MarshalOptions{}.Format(response)
}

// revealsSecret reports whether an answer has anything of zelda's jobs but an id that the caller has named.
func revealsSecret(answer string, named uint32) bool {
	answer = strings.ReplaceAll(answer, fmt.Sprint(named), "JOB")
	for _, secret := range []string{"topsecret", "zelda", fmt.Sprint(secretRunning), fmt.Sprint(secretArray), fmt.Sprint(uint64(secretRunning)<<32 | 1)} {
		if strings.Contains(answer, secret) {
			return true
		}
	}
	return false
}

func TestNoProcedureTellsAPrivateJobFromAnUnknownOne(t *testing.T) {
	g := newSecretive(t)
	g.makeJobsPrivate()
	for _, method := range apiMethods() {
		for _, secret := range []uint32{secretRunning, secretArray} {
			hidden := answersAbout(t, g.bea, method, secret)
			unknown := answersAbout(t, g.bea, method, neverSubmitted)
			if revealsSecret(hidden, secret) || revealsSecret(unknown, neverSubmitted) {
				t.Errorf("%s reveals a private job:\n%s", method.Name(), hidden)
			}
			if want := strings.ReplaceAll(unknown, fmt.Sprint(neverSubmitted), fmt.Sprint(secret)); !equalButForTimes(hidden, want) {
				t.Errorf("%s answers for private job %d:\n%s\nand for an unknown job:\n%s", method.Name(), secret, hidden, unknown)
			}
		}
	}
}

var elapsedTimes = regexp.MustCompile(`(_ms|seconds|nanos|_ppm): ?\d+`)

// equalButForTimes ignores the ages of the caller's own jobs, which grow from call to call.
func equalButForTimes(a, b string) bool {
	return elapsedTimes.ReplaceAllString(a, "") == elapsedTimes.ReplaceAllString(b, "")
}

// The second half shows that the requests of these tests reach the jobs.
func TestAnswersAboutAnOwnJobNameNoPrivateOne(t *testing.T) {
	g := newSecretive(t)
	reads := []protoreflect.Name{
		"GetJob", "ListJobs", "WatchJobs", "ListNodes", "ListPriorities", "ListStarts", "ExplainJob", "TryJob", "PlanDrain", "GetGoodput",
		"SearchJobs", "GetNodeMap", "GetJobDetail",
	}
	for _, isPrivate := range []bool{true, false} {
		g.changeSettings(func(s *apiv1.Settings) { s.PrivateJobs = isPrivate })
		for _, method := range apiMethods() {
			if !slices.Contains(reads, method.Name()) {
				continue
			}
			if answer := answersAbout(t, g.bea, method, beasJob); revealsSecret(answer, beasJob) == isPrivate {
				t.Errorf("with private_jobs=%v, %s answers:\n%s", isPrivate, method.Name(), answer)
			}
		}
	}
}

func listedIDs(t *testing.T, caller *client.Client, request *apiv1.ListJobsRequest) []uint32 {
	page, err := caller.Jobs().ListJobs(t.Context(), request)
	if err != nil {
		t.Error(err)
	}
	var ids []uint32
	for _, job := range page.GetJobs() {
		ids = append(ids, job.Id)
	}
	return ids
}

// The requests are equal and wait together, as those do that share a page.
func TestEachCallerOfALargeListingGetsOnlyVisibleJobs(t *testing.T) {
	g := newSecretive(t)
	g.makeJobsPrivate()
	callers := map[*client.Client][]uint32{
		g.root:               {secretRunning, secretArray, beasJob},
		g.otto:               {secretRunning, secretArray, beasJob},
		g.ann:                {secretRunning, secretArray},
		g.bea:                {beasJob},
		g.user(1003, "cora"): {secretRunning},
	}
	listTogether(t, g, slices.Collect(maps.Keys(callers)), func(caller *client.Client) {
		got := listedIDs(t, caller, &apiv1.ListJobsRequest{Brief: true, Page: &apiv1.Page{Token: encodeToken(1)}})
		if want := callers[caller]; !slices.Equal(got, want) {
			t.Errorf("a caller got the jobs %v, want %v", got, want)
		}
	})
}

// listTogether runs a large listing for each caller, and gives none a turn until all wait for one.
func listTogether(t *testing.T, g guarded, callers []*client.Client, list func(*client.Client)) {
	listings := g.members[0].server.listings
	var releases []func(time.Duration)
	for range max(1, runtime.GOMAXPROCS(0)/2) {
		release, err := listings.Turns.Acquire(t.Context(), 9999)
		if err != nil {
			t.Fatal(err)
		}
		releases = append(releases, release)
	}
	var group sync.WaitGroup
	for waiting, caller := range callers {
		group.Go(func() { list(caller) })
		waketest.Eventually(t, "the listing waits for its turn", func() bool { return listings.CountRequests() > waiting })
	}
	for _, release := range releases {
		release(0)
	}
	group.Wait()
}

func TestTheBriefCacheKeepsRedactedAndWholeRecordsApart(t *testing.T) {
	g := newSecretive(t)
	g.makeJobsPrivate()
	for _, caller := range []*client.Client{g.root, g.bea, g.root} {
		page, err := caller.Jobs().ListJobs(t.Context(), &apiv1.ListJobsRequest{Brief: true, Page: &apiv1.Page{Token: encodeToken(beasJob)}})
		if err != nil {
			t.Fatal(err)
		}
		if reason := page.Jobs[0].Status.Sentence; revealsSecret(reason, beasJob) != (caller == g.root) {
			t.Errorf("the caller is root: %v; the job %s", caller == g.root, reason)
		}
	}
}

func TestANodeWithAPrivateJobStillShowsAsBusy(t *testing.T) {
	g := newSecretive(t)
	g.makeJobsPrivate()
	answer, err := g.bea.Cluster().ListNodes(t.Context(), &apiv1.ListNodesRequest{})
	if err != nil || len(answer.Nodes[0].Owners) != 1 || answer.Nodes[0].CpusAllocated != 1 {
		t.Errorf("%v, %v", answer, err)
	}
}

func TestAWatchReportsOnlyTheRemovalsOfVisibleJobs(t *testing.T) {
	g := newSecretive(t)
	g.makeJobsPrivate()
	stream, err := g.bea.Jobs().WatchJobs(t.Context(), &apiv1.WatchJobsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	message, err := stream.Receive()
	both := []uint32{secretArray, beasJob}
	g.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: both}}})
	g.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_Prune{Prune: &logv1.Prune{JobIds: both}}})
	for beats := 0; err == nil && len(message.Removed) == 0 && beats < 10; beats++ {
		message, err = stream.Receive()
	}
	if err != nil || !slices.Equal(message.Removed, []uint32{beasJob}) {
		t.Errorf("the watch reports the removal of %v: %v", message.GetRemoved(), err)
	}
}

// encodeToken returns the token of a page that begins at a job id.
func encodeToken(from uint32) string {
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, from))
}
