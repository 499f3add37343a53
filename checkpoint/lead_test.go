package checkpoint

import (
	"strings"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAJobIsToldThatItsSignalComesTooLateToSave(t *testing.T) {
	job, attempts, ledger := recovered()
	for _, c := range ledger {
		c.SaveMs = 90_000
	}
	job.Status.EndTime = nil
	for lead, want := range map[uint32]string{
		60: "A save takes 2 min, and the job is notified 60 s before it is stopped. Give --signal a longer time: at least 182 s.", 90: "", 600: "",
	} {
		job.Spec = &apiv1.JobSpec{WarnSignal: &apiv1.WarnSignal{Signal: 10, LeadS: lead}}
		got := strings.Join(Goodput(job, attempts, ledger, at(500).AsTime(), 0).Advice, " ")
		if want == "" && strings.Contains(got, "--signal") || !strings.Contains(got, want) {
			t.Errorf("%d s: %q, want %q", lead, got, want)
		}
	}
	if got := ShortLead(&apiv1.JobGoodput{}, time.Second); got != "" {
		t.Errorf("nobody knows how long a save takes, and still: %q", got)
	}
}
