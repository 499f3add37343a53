package jobreport

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func atMs(ms int64) *timestamppb.Timestamp { return timestamppb.New(time.UnixMilli(1e12 + ms)) }

func TestDelaysAreRoundedDownAndNeverNegative(t *testing.T) {
	for name, c := range map[string]struct{ got, want time.Duration }{
		"detected":             {DetectedAfter(&apiv1.Attempt{FaultTime: atMs(0), EndTime: atMs(11_600)}), 11 * time.Second},
		"a fault after an end": {DetectedAfter(&apiv1.Attempt{FaultTime: atMs(2000), EndTime: atMs(0)}), 0},
		"no fault":             {DetectedAfter(&apiv1.Attempt{EndTime: atMs(0)}), 0},
		"from the fault":       {RestartedAfter(atMs(0), atMs(10_000), atMs(29_900)), 29 * time.Second},
		"from the detection":   {RestartedAfter(nil, atMs(10_000), atMs(29_900)), 19 * time.Second},
	} {
		if c.got != c.want {
			t.Errorf("%s: %v, want %v", name, c.got, c.want)
		}
	}
}
