package failures

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAFailureCountsOnceAndTheWorstNodesComeFirst(t *testing.T) {
	record := func(minute int64, cause string, job uint32, lost uint64, nodes ...string) *apiv1.Incident {
		i := &apiv1.Incident{Kind: failure, Time: &timestamppb.Timestamp{Seconds: 60 * minute}, Cause: cause, Nodes: nodes, LostGpuS: lost}
		if job != 0 {
			i.JobIds = []uint32{job}
		}
		return i
	}
	byHand := &apiv1.Incident{Kind: apiv1.Incident_KIND_REPAIRED_BY_PERSON, Time: &timestamppb.Timestamp{Seconds: 60_000}, Nodes: []string{"n2"}}
	report := summarize(merge([]*apiv1.Incident{
		// A rack dies under two jobs.
		record(0, "node/DOWN", 0, 0, "n1"), record(0, "node/DOWN", 1, 600, "n1", "n2"), record(1, "node/DOWN", 0, 0, "n2"), record(1, "node/DOWN", 2, 200, "n2"),
		// A node fails the same job twice in a row.
		record(100, "link/LINK_DOWN", 0, 0, "n3"), record(101, "link/LINK_DOWN", 1, 10, "n3"), record(105, "link/LINK_DOWN", 1, 10, "n3"),
		record(200, "gpu/XID_79", 0, 0, "n4"), record(300, "job/HANG", 1, 5000), byHand,
	}, nil), nil, func(node string) bool { return node == "n4" })
	describe := func(sums ...*apiv1.FailureSum) (text string) {
		for _, s := range sums {
			text += fmt.Sprintf("%s %d %d %d;", s.Name, s.Failures, s.Jobs, s.LostGpuS)
		}
		return text
	}
	for got, want := range map[string]string{
		describe(report.Total):     "total 5 5 5820;",
		describe(report.Nodes...):  "n4 1 0 0;n3 2 2 20;n1 1 2 400;n2 1 2 400;",
		describe(report.Causes...): "job/HANG 1 1 5000;node/DOWN 1 2 800;link/LINK_DOWN 2 2 20;gpu/XID_79 1 0 0;",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAnotherCauseARepairOrARelapseSeparatesFailures(t *testing.T) {
	record := func(seconds int64, kind apiv1.Incident_Kind, cause string) *apiv1.Incident {
		return &apiv1.Incident{Kind: kind, Time: &timestamppb.Timestamp{Seconds: seconds}, Cause: cause, Nodes: []string{"n1"}}
	}
	var times []int64
	for _, i := range merge([]*apiv1.Incident{
		record(0, failure, "gpu/XID_79"), record(5, failure, "gpu/MISSING"), record(100, failure, "fs/FAILED"), record(200, failure, "fs/FAILED"),
		record(300, apiv1.Incident_KIND_REPAIRED, "fs/FAILED"), record(310, failure, "fs/FAILED"),
	}, nil) {
		times = append(times, i.Time.Seconds)
	}
	if fmt.Sprint(times) != "[0 100 200 300 310]" {
		t.Errorf("the incidents are at %v", times)
	}
}

func TestTwoDeathsOfANodeAreTwoFailuresEachWithItsJob(t *testing.T) {
	record := func(seconds int64, jobs ...uint32) *apiv1.Incident {
		return &apiv1.Incident{Kind: failure, Time: &timestamppb.Timestamp{Seconds: seconds}, Cause: "node/DOWN", Nodes: []string{"n2"}, JobIds: jobs}
	}
	for _, later := range []int64{25, 540} {
		var jobs [][]uint32
		for _, i := range merge([]*apiv1.Incident{record(0), record(5, 1), record(later-2, 2), record(later)}, nil) {
			jobs = append(jobs, i.JobIds)
		}
		if fmt.Sprint(jobs) != "[[1] [2]]" {
			t.Errorf("deaths %d s apart have interrupted %v", later, jobs)
		}
	}
}

func TestJobsThatFailAfterANodesReturnMetAnotherFailure(t *testing.T) {
	at := func(seconds int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: seconds} }
	record := func(seconds int64, job uint32) *apiv1.Incident {
		return &apiv1.Incident{Kind: failure, Time: at(seconds), Cause: "node/DOWN", Nodes: []string{"n2"}, JobIds: []uint32{job}}
	}
	outages := []*apiv1.NodeEvent{{Node: "n1", Down: true, EndTime: at(1)}, {Node: "n2", Down: true, EndTime: at(5)}}
	var jobs [][]uint32
	for _, i := range merge([]*apiv1.Incident{record(0, 1), record(2, 2), record(9, 3)}, outages) {
		jobs = append(jobs, i.JobIds)
	}
	if fmt.Sprint(jobs) != "[[1 2] [3]]" {
		t.Errorf("the incidents have the jobs %v", jobs)
	}
}

func TestANodeThatStaysDownWithANewReasonHasNotReturned(t *testing.T) {
	at := func(seconds int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: seconds} }
	ended := selectEndedOutages([]*apiv1.NodeEvent{
		{Node: "n1", Down: true, StartTime: at(1), EndTime: at(5)},
		{Node: "n2", Down: true, StartTime: at(1), EndTime: at(5)},
		{Node: "n1", Down: true, StartTime: at(5)},
		{Node: "n2", Drain: true, StartTime: at(5), EndTime: at(9)},
	})
	if len(ended) != 1 || ended[0].Node != "n2" || !ended[0].Down {
		t.Errorf("these outages count as ended: %v", ended)
	}
}
