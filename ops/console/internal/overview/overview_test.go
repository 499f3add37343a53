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
		Scheduler: &apiv1.SchedulerStatus{Alarms: []string{"the scheduled backup on controller c3 is overdue; see `muster backup schedule`"}},
	}, nil
}

func (c *troubledCluster) GetBackupStatus(context.Context, *apiv1.GetBackupStatusRequest) (*apiv1.GetBackupStatusResponse, error) {
	return &apiv1.GetBackupStatusResponse{Last: &apiv1.StoredBackup{Location: "s3://backups/research", Time: ago(25)}}, c.backupError
}

func (*troubledCluster) GetSummary(context.Context, *queryv1.GetSummaryRequest) (*queryv1.GetSummaryResponse, error) {
	return &queryv1.GetSummaryResponse{
		Nodes: &queryv1.Capacity{InUse: 1840, Idle: 128, Unavailable: 31, Down: 1, PoweredDown: 500},
		Gpus:  &queryv1.Capacity{InUse: 14512, Idle: 1228, Unavailable: 248, Down: 12},
		Problems: []*queryv1.NodeProblem{
			{Kind: queryv1.NodeProblemKind_NODE_PROBLEM_KIND_DOWN, Count: 1, Newest: []*queryv1.ProblemNode{{Name: "gpu0412", Reason: "Not responding", Since: ago(9)}}},
			{Kind: queryv1.NodeProblemKind_NODE_PROBLEM_KIND_DRAINED, Count: 31, Newest: []*queryv1.ProblemNode{{Name: "gpu1207", Reason: "Xid 79", Since: ago(70)}}},
		},
		FailingPools: []*apiv1.PoolStatus{{Name: "spot", Failures: 2, FailureMessage: "<no capacity>"}},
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
	for _, text := range []string{"is overdue", "c3</strong>: does not answer", "1 node down", "31 nodes drained", "and 30 more",
		"after 2 failed requests: &lt;no capacity&gt;", "different versions", "14,512", "91% of 16,000", "500 powered down",
		"4,100", ">300<", "Restarted in 2m", "&lt;script&gt;", "Held", "Out of memory", "Leader", `"num">3<`, "s3://backups/research"} {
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
