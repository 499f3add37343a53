package overview

import (
	_ "embed"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	g "maragu.dev/gomponents"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
)

//go:embed overview.css
var stylesheet string

// shownFailures keeps the table of failed jobs as short as that of restarts.
const shownFailures = 10

var failedStates = []apiv1.JobState{
	apiv1.JobState_JOB_STATE_FAILED, apiv1.JobState_JOB_STATE_TIMEOUT, apiv1.JobState_JOB_STATE_NODE_FAIL,
	apiv1.JobState_JOB_STATE_OUT_OF_MEMORY, apiv1.JobState_JOB_STATE_DEADLINE, apiv1.JobState_JOB_STATE_BOOT_FAIL,
}

// Area returns the overview.
func Area() page.Area {
	return page.Area{Routes: []page.Route{{Pattern: "GET /{$}", Serve: show}}, Stylesheet: stylesheet}
}

// overview has the answers from which the page is rendered.
type overview struct {
	clock   ui.Clock
	cluster *apiv1.GetClusterResponse
	summary *queryv1.GetSummaryResponse
	pending *queryv1.SearchJobsResponse
	// failed is nil if failedError is set: the page is needed most when a part of the cluster, such as the history, does not work.
	failed      *queryv1.SearchJobsResponse
	failedError error
	// backups is nil if the viewer may not read them.
	backups *apiv1.GetBackupStatusResponse
}

func show(r *page.Request) (page.Response, error) {
	o, err := load(r)
	if err != nil {
		return page.Response{}, err
	}
	return page.Response{Title: "Overview", Body: g.Group{
		ui.Heading("Overview"),
		o.renderAttention(),
		o.renderTiles(),
		ui.Columns(o.renderCapacity(), o.renderQueue()),
		ui.Columns(o.renderRestarts(), o.renderFailures()),
		o.renderControllers(),
	}}, nil
}

func load(r *page.Request) (*overview, error) {
	ctx := r.Context()
	o := &overview{clock: r.Clock}
	// The summary's read is linearizable, so the stale reads after it are recent.
	stale := &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}
	var err error
	o.summary, err = queryv1connect.NewSummaryServiceClient(r.API).GetSummary(ctx, &queryv1.GetSummaryRequest{})
	if err != nil {
		return nil, err
	}
	o.cluster, err = apiv1connect.NewClusterServiceClient(r.API).GetCluster(ctx, &apiv1.GetClusterRequest{Read: stale, WithAttention: true})
	if err != nil {
		return nil, err
	}
	searches := queryv1connect.NewJobSearchServiceClient(r.API)
	pending := &queryv1.JobSearchFilter{States: []apiv1.JobState{apiv1.JobState_JOB_STATE_PENDING}}
	o.pending, err = searches.SearchJobs(ctx, &queryv1.SearchJobsRequest{Filter: pending, Limit: 1, Read: stale})
	if err != nil {
		return nil, err
	}
	// Whole minutes let viewers share the answer.
	failed := &queryv1.JobSearchFilter{States: failedStates, EndedSince: timestamppb.New(r.Clock.Now.Add(-24 * time.Hour).Truncate(time.Minute))}
	o.failed, o.failedError = searches.SearchJobs(ctx, &queryv1.SearchJobsRequest{
		Filter: failed, Sort: queryv1.JobSortKey_JOB_SORT_KEY_END_TIME, Descending: true, Limit: shownFailures, Read: stale,
	})
	// Others do not ask, because every refusal is logged.
	if r.Viewer.Role == apiv1.Role_ROLE_ADMIN {
		o.backups, err = apiv1connect.NewBackupServiceClient(r.API).GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{Read: stale})
		if err != nil && !page.IsDenied(err) {
			return nil, err
		}
	}
	return o, nil
}
