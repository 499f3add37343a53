package agents

import (
	"slices"
	"testing"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestABacklogOfCheckpointReportsIsCommittedInSmallCommands(t *testing.T) {
	var reports []*logv1.TaskReport
	add := func(count int, report func() *logv1.TaskReport) {
		for range count {
			reports = append(reports, report())
		}
	}
	checkpointSeen := func() *logv1.TaskReport {
		return &logv1.TaskReport{Event: &logv1.TaskReport_CheckpointSeen{CheckpointSeen: &logv1.CheckpointSeen{}}}
	}
	stepEnded := func() *logv1.TaskReport {
		return &logv1.TaskReport{Event: &logv1.TaskReport_StepEnded{StepEnded: &logv1.StepEnded{}}}
	}
	add(100, stepEnded)
	add(2*maxCheckpointReports+1, checkpointSeen)
	add(100, stepEnded)

	parts := divide(reports)
	var lengths []int
	for _, part := range parts {
		lengths = append(lengths, len(part))
	}
	if want := []int{100 + maxCheckpointReports, maxCheckpointReports, 101}; !slices.Equal(lengths, want) {
		t.Errorf("the commands have %v reports, want %v", lengths, want)
	}
	if !slices.Equal(slices.Concat(parts...), reports) {
		t.Error("reports were lost or reordered")
	}
}
