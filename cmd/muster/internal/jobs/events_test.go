package jobs

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/clusterconfig"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestEventsWithAStatePrintOnlyJobsInIt(t *testing.T) {
	const running, failed = apiv1.JobState_JOB_STATE_RUNNING, apiv1.JobState_JOB_STATE_FAILED
	change := &apiv1.WatchJobsResponse{
		Jobs:    []*apiv1.Job{{Id: 1, Status: &apiv1.JobStatus{State: running}}, {Id: 2, Status: &apiv1.JobStatus{State: failed}}},
		Steps:   []*apiv1.Step{{JobId: 1}},
		Removed: []uint32{3},
	}
	keepStates(change, nil)
	if len(change.Jobs) != 2 || len(change.Steps) != 1 || len(change.Removed) != 1 {
		t.Errorf("without a state, the change became {%v}", change)
	}
	keepStates(change, []apiv1.JobState{failed})
	if len(change.Jobs) != 1 || change.Jobs[0].Id != 2 || len(change.Steps)+len(change.Removed) != 0 {
		t.Errorf("with --state failed, the change became {%v}", change)
	}
}

func TestRevisionsAreReadAsTheyArePrinted(t *testing.T) {
	r := &apiv1.Revision{Incarnation: 2, Index: 4711, Ordinal: 3}
	again, err := parseRevision(clusterconfig.FormatRevision(r))
	if err != nil || again.Index != 4711 || again.Incarnation != 2 || again.Ordinal != 3 {
		t.Errorf("%v, %v", again, err)
	}
}
