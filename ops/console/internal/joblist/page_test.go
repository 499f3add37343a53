package joblist

import (
	"context"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/console/internal/pagetest"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
)

const (
	completed = apiv1.JobState_JOB_STATE_COMPLETED
	failed    = apiv1.JobState_JOB_STATE_FAILED
	markup    = `<img src=x onerror=alert(1)>"`
)

type fixedSearch struct {
	answer *queryv1.SearchJobsResponse
}

func (f fixedSearch) SearchJobs(context.Context, *queryv1.SearchJobsRequest) (*queryv1.SearchJobsResponse, error) {
	return f.answer, nil
}

func consoleWith(t *testing.T, answer *queryv1.SearchJobsResponse) *pagetest.Console {
	return pagetest.New(t, Area(), func(s *connect.Server) { queryv1connect.RegisterJobSearchServiceHandler(s, fixedSearch{answer}) })
}

func expectPage(t *testing.T, console *pagetest.Console, path string, status int, parts ...string) {
	t.Helper()
	result := console.Get(path)
	if result.Status != status {
		t.Errorf("%s: status %d, want %d", path, result.Status, status)
	}
	for _, part := range parts {
		if !strings.Contains(html.UnescapeString(result.Body), part) {
			t.Errorf("%s lacks %q", path, part)
		}
	}
}

func busyCluster() *queryv1.SearchJobsResponse {
	ago := func(minutes int) *timestamppb.Timestamp {
		return timestamppb.New(time.Now().Add(-time.Duration(minutes) * time.Minute))
	}
	unfinished := []*queryv1.JobStateCount{{State: pending, Jobs: 98_112}, {State: running, Jobs: 1888}}
	answer := &queryv1.SearchJobsResponse{
		TotalRows: 61_204, Unfinished: unfinished, HistoryLimitedAt: 1_190_000,
		States: append(unfinished, &queryv1.JobStateCount{State: completed, Jobs: 1710}, &queryv1.JobStateCount{State: failed, Jobs: 290}),
		Reasons: []*queryv1.JobReasonCount{
			{Reason: apiv1.WaitReason_WAIT_REASON_RESOURCES, Jobs: 12}, {Reason: apiv1.WaitReason_WAIT_REASON_PRIORITY, Jobs: 98_100},
		},
	}
	names := []string{"llama-70b-pretrain", "eval", "tokenize-common-crawl-2026-shard-with-a-very-long-name", "sweep", "notebook"}
	for i := range pageRows {
		row := &queryv1.JobRow{
			JobId: uint32(1_204_000 - 7*i), Name: names[i%5], User: []string{"alice", "bob", "chandra"}[i%3], Account: "vision", Partition: "h100",
			State: []apiv1.JobState{pending, running, completed, failed}[i%4], Reason: apiv1.WaitReason_WAIT_REASON_PRIORITY,
			Priority: uint32(10_000 - i), Nodes: 1 << (i % 9), Gpus: uint32(i%3) * 4 << (i % 9), SubmitTime: ago(100 + 90*i), ExitCode: 1,
			Restarts: uint32(i % 10 / 9 * 2),
		}
		if row.State != pending {
			row.StartTime = ago(80 + 70*i)
		}
		if isFinal(row.State) {
			row.EndTime = ago(3 * i)
		}
		answer.Rows = append(answer.Rows, row)
	}
	answer.Rows[4].Elements = []*queryv1.JobStateCount{{State: pending, Jobs: 6200}, {State: running, Jobs: 64}, {State: completed, Jobs: 3700}, {State: failed, Jobs: 36}}
	answer.Rows[6].Name = markup
	return answer
}

func TestTheAddressBecomesTheRequest(t *testing.T) {
	clock := ui.Clock{Now: time.Unix(1_800_000_030, 0), Zone: time.FixedZone("east", 3600)}
	for query, want := range map[string]string{
		"name=&user=":                           `filter {states: [1, 2, 3]} descending: true`,
		"state=pending&reason=qos_limit&page=3": `filter {states: 1 reasons: WAIT_REASON_QOS_LIMIT} sort: JOB_SORT_KEY_PRIORITY descending: true offset: 100`,
		"array=17":                              `filter {array_job_id: 17}`,
		"state=timeout&sort=name&before=90&mine=1": `filter {states: JOB_STATE_TIMEOUT mine: true} sort: JOB_SORT_KEY_NAME history_before: 90`,
		"state=all&sort=id&user=ann,+bob&account=a&partition=p&node=n1&reservation=r&name=+x+y": `filter {users: ["ann", "bob"] accounts: "a" with_subaccounts: true
			partitions: "p" node: "n1" reservation: "r" name_contains: "x y"}`,
		"state=all&sort=id&since=2h&until=1970-01-01": `filter {ended_since {seconds: 1799992800} submitted_before {seconds: 82800}}`,
	} {
		params, _ := url.ParseQuery(query)
		expected := &queryv1.SearchJobsRequest{}
		if err := prototext.Unmarshal(fmt.Appendf(nil, "%s limit: %d", want, pageRows), expected); err != nil {
			t.Fatal(err)
		}
		if v, err := parseView(params, clock); err != nil || !proto.Equal(v.request, expected) {
			t.Errorf("%s: got %v, %v; want %v", query, v.request, err, expected)
		}
	}
}

func TestABadParameterIsNamedWithItsRemedy(t *testing.T) {
	console := consoleWith(t, busyCluster())
	for query, message := range map[string]string{
		"state=done":        `state cannot be "done". Use active, pending`,
		"state=unspecified": `state cannot be "unspecified"`,
		"sort=--id":         `sort cannot be "--id". Use one of end, gpus`,
		"page=0":            `page cannot be "0". Use a whole number from 1`,
		"page=4000000000":   `Use a number up to 10,000,000`,
		"array=17_x":        `array cannot be "17_x"`,
		"since=lately":      `Use an age such as 30m`,
		"until=d":           `until cannot be "d"`,
		"reason=luck":       `Use a pending reason`,
		"mine=no":           `Use 1, or leave it out`,
		"name=%ff":          `name is not valid UTF-8`,
		"users=ann":         `unknown parameter "users". The job list takes name, user`,
	} {
		expectPage(t, console, "/jobs?"+query, http.StatusBadRequest, message)
	}
}

func TestLinksKeepTheFilterAndRestartPaging(t *testing.T) {
	console := consoleWith(t, busyCluster())
	expectPage(t, console, "/jobs?state=all&user=bob&sort=-gpus&page=2&before=2000000", http.StatusOK,
		`href="/jobs?before=2000000&page=3&sort=-gpus&state=all&user=bob"`, // next
		`href="/jobs?before=2000000&sort=-gpus&state=all&user=bob"`,        // previous
		`aria-sort="descending"><a href="/jobs?before=2000000&sort=gpus&state=all&user=bob">GPUs`,
		`href="/jobs?state=failed&user=bob"`,
		`href="/jobs?before=1190000&sort=-gpus&state=all&user=bob">Search older jobs`,
		`href="/jobs?sort=-gpus&state=all">Clear`,
		"51–100 of 61,204 rows")
	expectPage(t, console, "/jobs", http.StatusOK, "Active 100,000", "Running 1,888", `href="/jobs?array=1203972">1203972 (array)`, "6,200 pending", "exit code 1")
	console.Screenshot("jobs-all", "/jobs?state=all&account=vision")
}

func TestNamesAndFiltersStayText(t *testing.T) {
	body := consoleWith(t, busyCluster()).Get("/jobs?name=" + url.QueryEscape(markup)).Body
	if strings.Contains(body, "<img src=x") || !strings.Contains(body, ">"+html.EscapeString(markup)+"<") {
		t.Errorf("the name is not shown as text:\n%s", body)
	}
}

func TestAnEmptyListSaysWhatToDo(t *testing.T) {
	console := consoleWith(t, &queryv1.SearchJobsResponse{})
	for query, parts := range map[string][]string{
		"":                     {"No active jobs", "sbatch", `href="/jobs?state=all">Look in all states`},
		"state=all":            {"No jobs", "sbatch --wrap"},
		"state=failed&mine=1":  {"You have no failed jobs"},
		"name=x&mine=1":        {"No jobs match these filters", `href="/jobs?mine=1">Clear the filters`},
		"array=5":              {"Array 5", "no such array"},
		"state=all&before=100": {"No older jobs", "Back to the newest jobs"},
	} {
		expectPage(t, console, "/jobs?"+query, http.StatusOK, parts...)
	}
	expectPage(t, consoleWith(t, &queryv1.SearchJobsResponse{TotalRows: 51}), "/jobs?page=9", http.StatusOK, `href="/jobs?page=2">Go to the last page`)
	expectPage(t, consoleWith(t, &queryv1.SearchJobsResponse{HistoryLimitedAt: 7, Restricted: true}), "/jobs?state=all", http.StatusOK,
		"in this part of the history", "Search older jobs", "Jobs are private")
}
