package server

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
)

// strandsFirstJob is a scheduler that finds job 1 stranded before it runs out of time.
type strandsFirstJob struct{ Control }

func (strandsFirstJob) StrandedJobs(_, _ *fsm.View) ([]*apiv1.AffectedJobs, bool) {
	return []*apiv1.AffectedJobs{{Effect: apiv1.JobEffect_JOB_EFFECT_CANNOT_RESTART, Message: "the cause", JobIds: []uint32{1}, Count: 1}}, false
}

func TestAStrandedJobIsNamedOnlyToThoseWhoMaySeeIt(t *testing.T) {
	r := newFitRig(t, fsm.MaxLevel, mainPartition())
	r.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: &apiv1.Configuration{
		ClusterName: "test", Partitions: []*apiv1.Partition{mainPartition()}, Settings: &apiv1.Settings{PrivateJobs: true},
	}}}})
	r.submit(runJob(nil))
	s, view := &Server{control: strandsFirstJob{}}, r.leader.View()
	bob := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1001, Name: "bob"}
	for caller, want := range map[*apiv1.Principal]string{fitUser: "job 1 (", bob: "1 of other users' jobs ("} {
		lines := s.warnOfStranded(rpc.WithPrincipal(t.Context(), caller), view, view)
		if len(lines) != 2 || !strings.HasPrefix(lines[0], want) || lines[1] != strandedUnknown {
			t.Errorf("%s reads %q", caller.Name, lines)
		}
	}
}
