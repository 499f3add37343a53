package nodes

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestADrainPlanSaysWhatItWasTold(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	var out bytes.Buffer
	a := &cli.App{Out: &out}
	writeDrain(a, &apiv1.PlanDrainResponse{
		NodeList: "n[1-2]", LostGpuS: 3600 * 8, Running: []*apiv1.DisturbedJob{{JobId: 1, LostGpuS: 3600 * 8, NodeList: "n1"}},
		Waiting: []*apiv1.DisturbedJob{{JobId: 2, Stuck: true}, {JobId: 3, DelayS: 90}},
	}, now)
	for _, want := range []string{"stops 1 running job and loses 8.0 GPU-hours", "It is unknown when the nodes would be empty", "unknown\n", "1:30\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, out.String())
		}
	}
}
