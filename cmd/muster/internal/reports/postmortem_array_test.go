package reports

import (
	"fmt"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAnArraysFailuresAreGroupedByFirstError(t *testing.T) {
	failed := []*apiv1.Attempt{
		{FirstError: &apiv1.ProgramError{Text: "ValueError", Fingerprint: 1}},
		nil,
		{FirstError: &apiv1.ProgramError{Text: "no room for 2 GiB", Fingerprint: 2}},
		{Failure: apiv1.FailureClass_FAILURE_CLASS_USER_CODE},
		{FirstError: &apiv1.ProgramError{Text: "no room for 4 GiB", Fingerprint: 2}},
		{EndSentence: "hung"},
	}
	var records []jobselect.Record
	for i := range failed {
		job := &apiv1.Job{Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_FAILED, ExitCode: uint32(i)}}
		records = append(records, jobselect.Record{Job: job, Indexes: indexes.Collect([]uint32{uint32(i)})})
	}
	var got []string
	for _, g := range groupFailures(records, failed) {
		got = append(got, fmt.Sprint(g.Count, " ", g.Indexes, " ", g.Error))
	}
	if want := []string{"2 2,4 no room for 2 GiB", "1 0 ValueError", "1 3 user-code, exit code 3:0", "1 5 hung"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
