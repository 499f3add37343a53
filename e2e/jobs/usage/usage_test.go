package usage

import (
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// patience bounds every wait; it is far above what a loaded machine needs.
const patience = time.Minute

// run submits a job, waits for a state, and returns the job's attempt.
func run(t *testing.T, c *cluster.Cluster, account, gpus, command string, state apiv1.JobState) *apiv1.Attempt {
	id, err := strconv.ParseUint(c.Must(c.Dir, "sbatch", "--parsable", "-o", "/dev/null", "-A", account, "--gpus", gpus, "--wrap", command), 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	api := c.Client()
	var answer *apiv1.GetJobResponse
	c.Eventually(patience, state.String(), func() bool {
		answer, err = api.Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: uint32(id)})
		return err == nil && answer.Job.Status.State == state
	})
	return answer.Attempts[0]
}

func hoursBetween(start, end *timestamppb.Timestamp) float64 {
	return float64(end.AsTime().UnixMilli()-start.AsTime().UnixMilli()) / 3_600_000
}

func archiveAtOnce(t *testing.T, c *cluster.Cluster, api *client.Client) {
	status, err := api.Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	proto.Merge(status.Configuration, &apiv1.Configuration{Settings: &apiv1.Settings{ArchiveAfterS: 1}})
	text, err := protojson.Marshal(status.Configuration)
	if err != nil {
		t.Fatal(err)
	}
	c.Must(c.Dir, "muster", "cluster", "configure", c.Script("configuration.json", string(text)))
	c.Eventually(patience, "only the running job in the state", func() bool {
		status, err := api.Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
		var jobs uint64
		for _, count := range status.GetJobsByState() {
			jobs += count
		}
		return err == nil && jobs == 1
	})
}

func TestUsageMatchesTheAttemptsBeforeAndAfterArchiving(t *testing.T) {
	c := cluster.Up(t, "--nodes", "1")
	api := c.Client()
	start := timestamppb.New(time.Now().Add(-time.Hour))
	running := run(t, c, "running", "1", "sleep 600", apiv1.JobState_JOB_STATE_RUNNING)
	completed := run(t, c, "completed", "2", "sleep 1", apiv1.JobState_JOB_STATE_COMPLETED)
	failed := run(t, c, "failed", "4", "sleep 1; exit 1", apiv1.JobState_JOB_STATE_FAILED)
	end := failed.EndTime

	span := []string{"usage", "--from", start.AsTime().Format(time.RFC3339Nano), "--to", end.AsTime().Format(time.RFC3339Nano)}
	before := &apiv1.GetUsageReportResponse{}
	if err := protojson.Unmarshal([]byte(c.Must(c.Dir, "muster", append(span, "--json")...)), before); err != nil {
		t.Fatal(err)
	}
	want := []struct {
		account           string
		gpu, useful, lost float64
	}{
		{"completed", 2 * hoursBetween(completed.PlaceTime, completed.EndTime), 2 * hoursBetween(completed.StartTime, completed.EndTime), 0},
		{"failed", 4 * hoursBetween(failed.PlaceTime, end), 0, 4 * hoursBetween(failed.StartTime, end)},
		{"running", hoursBetween(running.PlaceTime, end), hoursBetween(running.StartTime, end), 0},
	}
	if len(before.Rows) != len(want) || before.TimeZone != "UTC" {
		t.Fatalf("the report is %v", before)
	}
	for i, w := range want {
		row := before.Rows[i]
		deviation := math.Abs(row.GpuHours-w.gpu) + math.Abs(row.UsefulGpuHours-w.useful) + math.Abs(row.LostGpuHours-w.lost)
		if row.Account != w.account || row.Jobs != 1 || deviation > 1e-12 {
			t.Errorf("got %v, want %+v", row, w)
		}
	}
	csvBefore := c.Must(c.Dir, "muster", append(span, "--csv")...)

	archiveAtOnce(t, c, api)
	if csv := c.Must(c.Dir, "muster", append(span, "--csv")...); csv != csvBefore || strings.Count(csv, "\n") != len(want) {
		t.Errorf("before archiving:\n%s\nafter:\n%s", csvBefore, csv)
	}
	c.Dev("kill", "leader")
	after, err := api.Usage().GetUsageReport(t.Context(), &apiv1.GetUsageReportRequest{StartTime: start, EndTime: end})
	if err != nil || !proto.Equal(after.Total, before.Total) {
		t.Errorf("another controller reports %v, %v; want %v", after.GetTotal(), err, before.Total)
	}

	for what, request := range map[string]*apiv1.GetUsageReportRequest{
		"start_time": {},
		"time zone":  {StartTime: start, TimeZone: "Mars/Olympus"},
		"before":     {StartTime: end, EndTime: start},
	} {
		if _, err := api.Usage().GetUsageReport(t.Context(), request); errdetail.Reason(err) != rpc.ReasonMalformed || !strings.Contains(errdetail.Sentence(err), what) {
			t.Errorf("%v: got %v, want a refusal with %q", request, err, what)
		}
	}
}
