package reports

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAReportOfFailuresSaysWhatItLacks(t *testing.T) {
	day := func(n int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: n * 86400} }
	for name, c := range map[string]struct {
		asked, got *timestamppb.Timestamp
		rows       int
		by, want   string
	}{
		"the whole default period": {nil, day(3), 1, "incident", ""},
		"a part of it":             {nil, day(4), 1, "incident", "no longer kept"},
		"a whole short period":     {day(9), day(9), 1, "incident", ""},
		"a part of a long period":  {day(1), day(2), 1, "cause", "no longer kept"},
		"too many incidents":       {nil, day(3), maxFailureRows, "incident", "first 1000 rows"},
		"their causes":             {nil, day(3), maxFailureRows, "cause", ""},
	} {
		report := &apiv1.ListFailuresResponse{StartTime: c.got, EndTime: day(10), Incidents: make([]*apiv1.Incident, c.rows)}
		got := strings.Join(describeGaps(&apiv1.ListFailuresRequest{StartTime: c.asked}, report, c.by), "\n")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
