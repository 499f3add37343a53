package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestWhyAndDrainSayWhatTheyWereTold(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	in := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(d)) }
	var out bytes.Buffer
	writeWhy(&out, 3, &apiv1.ExplainJobResponse{
		Sentence: "waits behind job 2\x1b[2J", Ahead: 2, Expected: &apiv1.ExpectedStart{StartTime: in(time.Hour), NodeList: "n[1-2]", Partition: "main"},
		Groups: []*apiv1.MissingNodes{
			{NodeList: "n3", Count: 1},
			{NodeList: "n[1-2]", Count: 2, Sentence: "0 of 8 GPUs free, needs 8", JobIds: []uint32{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}, FreeTime: in(time.Hour)},
		},
		Remedies: []*apiv1.Remedy{{Sentence: "a time limit of 00:59:00 or less", Options: "--time=00:59:00", StartTime: in(0)}},
	}, now)
	for _, want := range []string{
		`waits behind job 2\x1b[2J.`, "2 jobs are ahead of it in the queue.", "(in 1:00:00) on n[1-2] in partition main", "n3: free now\n",
		"needs 8; jobs 1, 2, 3, 4, 5, 6, 7, 8 and 2 more; free at ", "a time limit of 00:59:00 or less (--time=00:59:00): now\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, out.String())
		}
	}
	out.Reset()
	a := &app{out: &out}
	a.writeDrain(&apiv1.PlanDrainResponse{
		NodeList: "n[1-2]", LostGpuS: 3600 * 8, Running: []*apiv1.DisturbedJob{{JobId: 1, LostGpuS: 3600 * 8, NodeList: "n1"}},
		Waiting: []*apiv1.DisturbedJob{{JobId: 2, Stuck: true}, {JobId: 3, DelayS: 90}},
	}, now)
	for _, want := range []string{"stops 1 running job and loses 8.0 GPU-hours", "It is unknown when the nodes would be empty", "unknown\n", "1:30\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, out.String())
		}
	}
}
