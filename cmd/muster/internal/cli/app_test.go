package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/spool"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestJSONIsTheAPIsFormWithEveryFieldAndNeverVaries(t *testing.T) {
	var out bytes.Buffer
	a := &App{Out: &out}
	m := &apiv1.Job{Id: 3, Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_COMPLETED}}
	if err := a.PrintJSON(m); err != nil {
		t.Fatal(err)
	}
	var decoded struct {
		ID     int `json:"id"`
		Status struct {
			State    string `json:"state"`
			ExitCode *int   `json:"exitCode"`
		} `json:"status"`
	}
	if err := json.Unmarshal(out.Bytes(), &decoded); err != nil {
		t.Fatal(err)
	}
	if decoded.ID != 3 || decoded.Status.State != "JOB_STATE_COMPLETED" || decoded.Status.ExitCode == nil {
		t.Errorf("%s", out.String())
	}
	first := out.String()
	out.Reset()
	if err := a.PrintJSON(m); err != nil || out.String() != first || strings.Contains(first, `":  `) {
		t.Errorf("the form varies: %q, %q", first, out.String())
	}
	out.Reset()
	if err := a.PrintJSONLine(m); err != nil || strings.Count(out.String(), "\n") != 1 {
		t.Errorf("%q, %v", out.String(), err)
	}
}

func TestALongListIsPrintedAsItsMessageWouldBe(t *testing.T) {
	jobs := []*apiv1.Job{{Id: 1}, {Id: 2, Spec: &apiv1.JobSpec{Name: "[]<é>"}}, {Id: 3}}
	var list spool.Records
	if err := errors.Join(AddJSON(&list, jobs[:1]), AddJSON(&list, jobs[1:])); err != nil {
		t.Fatal(err)
	}
	for count := range len(jobs) + 1 {
		var got, want bytes.Buffer
		err := errors.Join(
			(&App{Out: &got}).PrintJSONList(&apiv1.ListJobsResponse{NextToken: "x"}, &list, count),
			(&App{Out: &want}).PrintJSON(&apiv1.ListJobsResponse{NextToken: "x", Jobs: jobs[len(jobs)-count:]}))
		if err != nil || got.String() != want.String() {
			t.Errorf("the last %d: error %v\n got %s\nwant %s", count, err, &got, &want)
		}
	}
}
