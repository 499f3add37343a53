package sacct

import (
	"slices"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAnArrayIsListedInOnePlaceByIndex(t *testing.T) {
	row := func(id, array uint32, indexes string) *record.Row {
		return &record.Row{Job: &apiv1.Job{Id: id, Status: &apiv1.JobStatus{ArrayJobId: array, ArrayIndexes: indexes}}}
	}
	rows := []*record.Row{row(2, 0, ""), row(3, 3, "11-20"), row(4, 3, "10"), row(5, 0, ""), row(6, 3, "2"), row(7, 3, "0")}
	sortRows(rows)
	var got []uint32
	for _, row := range rows {
		got = append(got, row.Job.GetId())
	}
	if want := []uint32{2, 7, 6, 4, 3, 5}; !slices.Equal(got, want) {
		t.Errorf("got the jobs %v, want %v", got, want)
	}
}
