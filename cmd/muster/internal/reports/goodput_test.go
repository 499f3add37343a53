package reports

import (
	"bytes"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestGoodputOfOneJobIsToldInFullAndOfManyInATable(t *testing.T) {
	one := &apiv1.JobGoodput{JobId: 17, EttrPpm: 912_345, Restarts: 1, HardwareFailures: 1, SaveMs: 35_000, SaveIntervalMs: 2_520_000, BestIntervalMs: 1_200_000, MttfS: 36_000,
		Split: &apiv1.TimeSplit{UsefulMs: 9_000_000, RecomputedMs: 1_000_000}, Advice: []string{"Save more often."}}
	var out bytes.Buffer
	a := &cli.App{Out: &out}
	if err := printGoodput(a, &apiv1.GetGoodputResponse{Jobs: []*apiv1.JobGoodput{one}}, []uint32{17}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"91.2 %", "every 42:00", "20:00, at a mean time to failure of 10:00:00", "useful      2:30:00  90.0 %", "recomputed    16:40  10.0 %", "Save more often."} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in\n%s", want, out.String())
		}
	}
	out.Reset()
	sum := &apiv1.JobGoodput{EttrPpm: 500_000, DeviceSeconds: &apiv1.TimeSplit{UsefulMs: 7200, QueuedMs: 7200}}
	if err := printGoodput(a, &apiv1.GetGoodputResponse{Jobs: []*apiv1.JobGoodput{one, {JobId: 18}}, Sum: sum}, nil); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); !strings.Contains(got, " 18 ") || !strings.Contains(got, "50.0 %") || !strings.Contains(got, "2.0") || strings.Contains(got, "Save more") {
		t.Errorf("of two jobs:\n%s", got)
	}
	if err := printGoodput(a, &apiv1.GetGoodputResponse{}, []uint32{19}); err == nil {
		t.Error("a job that is not there is no error")
	}
}
