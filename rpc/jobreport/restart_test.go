package jobreport

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestARestartPromisesASaveOnlyIfOneWasSeen(t *testing.T) {
	for answer, want := range map[apiv1.ProtectionCheck_Answer]string{
		apiv1.ProtectionCheck_ANSWER_YES:          "when it has saved",
		apiv1.ProtectionCheck_ANSWER_NO:           "may lose work; the remedy",
		apiv1.ProtectionCheck_ANSWER_NOT_YET_SEEN: "when it exits",
	} {
		check := &apiv1.ProtectionCheck{Question: apiv1.ProtectionCheck_QUESTION_NOTICE, Answer: answer, Remedy: "the remedy"}
		if got := RestartWait(&apiv1.Protection{Checks: []*apiv1.ProtectionCheck{check}}, "1m"); !strings.Contains(got, want) {
			t.Errorf("%v: %q lacks %q", answer, got, want)
		}
	}
}

// The job saved each 10 s in its first attempt of 85 s, was rolled back to step 20, and has run for 25 s since.
func TestEachRollbackCostsTheWorkOfThePresentBranchSinceItsSave(t *testing.T) {
	at := func(seconds uint64) *timestamppb.Timestamp { return timestamppb.New(time.Unix(1e9+int64(seconds), 0)) }
	save := func(attempt uint32, step, seconds uint64) *apiv1.Checkpoint {
		return &apiv1.Checkpoint{
			Path: fmt.Sprint(attempt, "/", step), Step: step, Fence: &apiv1.Fence{Attempt: attempt}, CommitTime: at(seconds),
			Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE, Abandoned: attempt == 1 && step > 20, Skipped: attempt == 2 && step == 40,
		}
	}
	ledger := []*apiv1.Checkpoint{save(1, 10, 10), save(1, 20, 20), save(1, 30, 30), save(1, 60, 60), save(2, 30, 110), save(2, 40, 120)}
	job := &apiv1.GetJobResponse{Job: &apiv1.Job{Spec: &apiv1.JobSpec{}}, Attempts: []*apiv1.Attempt{
		{Number: 1, StartTime: at(0), EndTime: at(85)}, {Number: 2, StartTime: at(100), Resume: checkpoint.Point(ledger[1])},
	}}
	var got []string
	for _, choice := range Rollbacks(job, ledger, at(125).AsTime()) {
		got = append(got, fmt.Sprint(choice.Save.Path, " ", choice.Lost, " ", choice.Doubt() != ""))
	}
	want := []string{"2/30 15s false", "1/20 25s false", "1/10 35s false", "1/60 25s true", "2/40 5s true"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
