package overview

import (
	"context"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/console/internal/pagetest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
)

// troubledCluster is the API of a cluster of 2,000 nodes on a bad day.
type troubledCluster struct {
	apiv1connect.UnimplementedClusterServiceHandler
	apiv1connect.UnimplementedBackupServiceHandler
	historyError, backupError error
}

func ago(minutes time.Duration) *timestamppb.Timestamp {
	return timestamppb.New(time.Now().Add(-minutes * time.Minute))
}

func (*troubledCluster) GetCluster(context.Context, *apiv1.GetClusterRequest) (*apiv1.GetClusterResponse, error) {
	return &apiv1.GetClusterResponse{
		Level: 8, AnsweredBy: "b",
		Members: []*apiv1.Member{
			{Id: "a", Name: "c1", ApiAddress: "c1:6817", Voter: true, Leader: true, Version: "1.1.0", SupportedLevel: 8, AppliedIndex: 912},
			{Id: "b", Name: "c2", ApiAddress: "c2:6817", Voter: true, Version: "1.1.0", SupportedLevel: 8, AppliedIndex: 909},
			{Id: "c", Name: "c3", ApiAddress: "c3:6817", Voter: true, Version: "1.0.0", SupportedLevel: 8, Troubles: []string{"does not answer"}},
		},
		Attention: &apiv1.Attention{Items: []*apiv1.AttentionItem{
			{Kind: apiv1.AttentionItem_KIND_JOBS, IsFailure: true, Name: "main", Count: 3, Message: "3 jobs in partition main need a person (held)",
				Examples: []*apiv1.AttentionExample{{JobId: 8790, Name: "<b>", User: "ann", Message: "<i>run: muster release 8790", Since: ago(200)}}},
			{Kind: apiv1.AttentionItem_KIND_ALARM, IsFailure: true, Message: "the scheduled backup on controller c3 is overdue; see `muster backup schedule`"},
			{Kind: apiv1.AttentionItem_KIND_CONTROLLER, IsFailure: true, Name: "c3", Message: "controller c3: does not answer"},
			{Kind: apiv1.AttentionItem_KIND_NODES, IsFailure: true, Count: 1, Message: "1 node down",
				Examples: []*apiv1.AttentionExample{{Name: "gpu0412", Message: "Not responding", Since: ago(9)}}},
			{Kind: apiv1.AttentionItem_KIND_NODES, Count: 31, Message: "31 nodes drained or draining",
				Examples: []*apiv1.AttentionExample{{Name: "gpu1207", Message: "Xid 79", Since: ago(70)}}},
			{Kind: apiv1.AttentionItem_KIND_POOL, Message: "pool spot backs off after 2 failed requests: <no capacity>"},
			{Kind: apiv1.AttentionItem_KIND_UPGRADE, Message: "the controllers run different versions"},
		}},
	}, nil
}

func (c *troubledCluster) GetBackupStatus(context.Context, *apiv1.GetBackupStatusRequest) (*apiv1.GetBackupStatusResponse, error) {
	return &apiv1.GetBackupStatusResponse{Last: &apiv1.StoredBackup{Location: "s3://backups/research", Time: ago(25)}}, c.backupError
}

func (*troubledCluster) GetSummary(context.Context, *queryv1.GetSummaryRequest) (*queryv1.GetSummaryResponse, error) {
	return &queryv1.GetSummaryResponse{
		Nodes: &queryv1.Capacity{InUse: 1840, Idle: 128, Unavailable: 31, Down: 1, PoweredDown: 500},
		Gpus:  &queryv1.Capacity{InUse: 14512, Idle: 1228, Unavailable: 248, Down: 12},
		Restarts: []*queryv1.JobRestart{
			{JobId: 8812, JobName: "pretrain-70b", Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, FaultNode: "gpu0412", FaultTime: ago(10), EndTime: ago(9), RestartTime: ago(8)},
			{JobId: 8790, JobName: "<script>", Failure: apiv1.FailureClass_FAILURE_CLASS_HANG, EndTime: ago(200), Held: true},
		},
	}, nil
}

func (c *troubledCluster) SearchJobs(_ context.Context, request *queryv1.SearchJobsRequest) (*queryv1.SearchJobsResponse, error) {
	if request.Filter.EndedSince != nil {
		row := &queryv1.JobRow{JobId: 8801, Name: "eval", User: "bob", State: apiv1.JobState_JOB_STATE_OUT_OF_MEMORY, EndTime: ago(31)}
		return &queryv1.SearchJobsResponse{Rows: []*queryv1.JobRow{row}, TotalRows: 40}, c.historyError
	}
	return &queryv1.SearchJobsResponse{
		Reasons: []*queryv1.JobReasonCount{
			{Reason: apiv1.WaitReason_WAIT_REASON_RESOURCES, Jobs: 300}, {Reason: apiv1.WaitReason_WAIT_REASON_PRIORITY, Jobs: 4100},
		},
		Unfinished: []*queryv1.JobStateCount{{State: apiv1.JobState_JOB_STATE_PENDING, Jobs: 4400}, {State: apiv1.JobState_JOB_STATE_RUNNING, Jobs: 612}},
	}, nil
}

func newConsole(t *testing.T, api *troubledCluster) *pagetest.Console {
	return pagetest.New(t, Area(), func(server *connect.Server) {
		apiv1connect.RegisterClusterServiceHandler(server, api)
		apiv1connect.RegisterBackupServiceHandler(server, api)
		queryv1connect.RegisterSummaryServiceHandler(server, api)
		queryv1connect.RegisterJobSearchServiceHandler(server, api)
	})
}

func TestWhatNeedsAPersonStandsFirst(t *testing.T) {
	console := newConsole(t, &troubledCluster{})
	rest := console.Get("/").Body
	for _, text := range []string{"3 jobs in partition main", `href="/jobs/8790"`, "&lt;b&gt;", "of ann: &lt;i&gt;run: muster release 8790",
		"and 2 more", "is overdue", "c3: does not answer", "1 node down", "31 nodes drained", "and 30 more",
		"after 2 failed requests: &lt;no capacity&gt;", "different versions", "14,512", "91% of 16,000", "500 powered down",
		"4,100", ">300<", "Restarted in 2m", "&lt;script&gt;", "Held", "Out of memory", "Leader", `"num">3<`,
		"Needs attention", "Unfinished", "s3://backups/research"} {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			t.Fatalf("%q is missing, or comes too early", text)
		}
	}
	console.Screenshot("shell-overview-large", "/")
}

func TestARefusedOrBrokenSectionLeavesTheRestOfThePage(t *testing.T) {
	result := newConsole(t, &troubledCluster{
		backupError:  connect.NewError(connect.CodePermissionDenied, "only admins"),
		historyError: connect.NewError(connect.CodeUnavailable, "the history is incomplete"),
	}).Get("/")
	if result.Status != 200 || strings.Contains(result.Body, "Last backup") || !strings.Contains(result.Body, "history is incomplete") {
		t.Errorf("got %d %s", result.Status, result.Body)
	}
}
