package policies

import (
	"maps"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

func TestTheReportTellsWhatMusterDidFromWhatItWouldHaveDone(t *testing.T) {
	spec := &apiv1.JobSpec{
		Recovery:   &apiv1.RecoveryPolicy{Policy: policy.Resolve(&apiv1.Policy{Observes: true}, nil)},
		Checkpoint: &apiv1.CheckpointOptions{Layout: &apiv1.SaveLayout{Name: "snap-{step}"}, LeaveInPlace: true},
	}
	trained := &apiv1.ProgressWatch{FirstSignTime: timestamppb.Now(), Memory: &apiv1.ProgressMemory{LongestQuietS: 2400, LongestStillS: 95}}
	var text strings.Builder
	newReport(&apiv1.GetJobResponse{Job: &apiv1.Job{Spec: spec}, Attempts: []*apiv1.Attempt{
		{Number: 1, Watch: trained, Findings: []*apiv1.Finding{{Kind: policy.Crash, Response: policy.Act, Message: "exit code 3"}}},
		{Number: 2, Findings: []*apiv1.Finding{{Kind: policy.OldSave, Response: policy.Warn, Message: "step 100"}}},
	}}).write(&text)
	for _, want := range []string{
		"Mode observe:", "Ignores bad-save stale-pointer", "Limits standstill=9m", "Suggested standstill=9m busy-silence=2h",
		"saves.name: snap-{step}", "Evidence exit code 3 Muster did restart", "Evidence step 100 Muster would delete",
	} {
		if !strings.Contains(strings.Join(strings.Fields(text.String()), " "), want) {
			t.Errorf("%q is missing in:\n%s", want, &text)
		}
	}
}

func TestSuggestedLimitsNeedATrainingAndStayValid(t *testing.T) {
	for memory, want := range map[*apiv1.ProgressMemory]map[string]uint32{
		nil:                                      {},
		{}:                                       {"standstill": 120, "busy-silence": 3600},
		{LongestQuietS: 140}:                     {"standstill": 420, "busy-silence": 3600},
		{LongestQuietS: 500, LongestStillS: 400}: {"standstill": 1200, "busy-silence": 3600},
		{LongestQuietS: 4_000_000}:               {"standstill": 540, "busy-silence": 604_800},
	} {
		if got := suggestLimits(memory, 540); !maps.Equal(got, want) {
			t.Errorf("%v: got %v, want %v", memory, got, want)
		}
	}
}

func TestOnlyADivergenceThatWouldNowBeActedOnIsPointedOut(t *testing.T) {
	for _, observes := range []bool{false, true} {
		recovery := &apiv1.RecoveryPolicy{AutoResume: new(!observes), Policy: policy.Resolve(&apiv1.Policy{Observes: observes}, nil)}
		findings := []*apiv1.Finding{{Kind: policy.OldSave, Response: policy.Warn}, {Kind: policy.NaNLoss, Response: policy.Warn}}
		job := &apiv1.GetJobResponse{Job: &apiv1.Job{Spec: &apiv1.JobSpec{Recovery: recovery}}, Attempts: []*apiv1.Attempt{{Findings: findings}}}
		if found := findUnhandledDivergence(job); (found.GetKind() == policy.NaNLoss) == observes {
			t.Errorf("observes: %v; found %v", observes, found)
		}
	}
}
