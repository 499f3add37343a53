package protection

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestTheAnswerAboutCrashesSaysIfExitsAreHidden(t *testing.T) {
	for _, hidesExits := range []bool{true, false} {
		s := state.New()
		s.SetLevel(level.Verdicts)
		job := &apiv1.Job{Id: 1, Spec: &apiv1.JobSpec{}, Status: &apiv1.JobStatus{Attempt: 1}}
		s.PutJob(job)
		s.PutAttempt(&apiv1.Attempt{JobId: 1, Number: 1, Placement: &apiv1.Placement{}, HidesExits: hidesExits})
		p := &apiv1.Protection{}
		for range notice {
			p.Checks = append(p.Checks, yes("it was seen"))
		}
		WarnOfNodes(p, &s.View, job)
		if c := p.Checks[crash-saves]; strings.Contains(c.Message, "behind a pipe") != hidesExits || (c.Remedy != "") != hidesExits {
			t.Errorf("hides exits %t: %v", hidesExits, c)
		}
	}
}
