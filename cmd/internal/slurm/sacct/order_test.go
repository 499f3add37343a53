package sacct

import (
	"fmt"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAnArrayIsListedInOnePlaceByIndex(t *testing.T) {
	row := func(id, array uint32, indexes string) *record.Row {
		return &record.Row{Job: &apiv1.Job{Id: id, Status: &apiv1.JobStatus{ArrayJobId: array, ArrayIndexes: indexes}}}
	}
	step := row(6, 3, "2")
	step.Step = &apiv1.Step{}
	rows := []*record.Row{row(5, 0, ""), row(2, 0, ""), row(3, 3, "11-20"), row(4, 3, "10"), row(6, 3, "2"), step}
	rows = append(rows, row(7, 3, "0,5").Each()...) // as with --array
	var lines []*line
	for _, row := range rows {
		lines = append(lines, &line{Row: row})
	}

	var records spool.Records
	err := spool.AddPage(&records, lines, sortKey, func(to []byte, l *line) ([]byte, error) {
		to = fmt.Appendf(to, "%d_%s", l.ArrayID(), l.Elements())
		if l.Step != nil {
			to = append(to, ".step"...)
		}
		return to, nil
	})
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for name := range records.All() {
		got = append(got, string(name))
	}
	if want := []string{"2_", "3_0", "3_2", "3_2.step", "3_5", "3_10", "3_11-20", "5_"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
