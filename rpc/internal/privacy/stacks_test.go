package privacy

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestOtherUsersSeeNoStacks(t *testing.T) {
	job := &apiv1.Job{Owner: &apiv1.JobOwner{Uid: 1000}, Spec: &apiv1.JobSpec{}}
	report := &apiv1.HangReport{Groups: []*apiv1.StackGroup{{Stacks: []*apiv1.Stack{{Frames: "secret.py"}}}}}
	for _, attempt := range []*apiv1.Attempt{{Hang: report}, {Inspection: report}, {LastInspection: report}} {
		for uid, maySee := range map[uint32]bool{1000: true, 1001: false} {
			shown := Attempt(fsm.New().Publish(), &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: uid}, job, attempt)
			if strings.Contains(shown.String(), "secret.py") != maySee {
				t.Errorf("user %d sees %v", uid, shown)
			}
		}
	}
}
