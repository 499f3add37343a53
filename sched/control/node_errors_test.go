package control

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// failWithNodeError runs a job of alice on a node, whose output then speaks against that node.
func (a *agent) failWithNodeError() {
	r, pinned := a.r, spec(1)
	pinned.Resources.NodeList = []string{a.name}
	id := r.submit(pinned)
	r.eventually(time.Minute, "a job that names the node runs there", r.running(id))
	ended := &logv1.StepEnded{StepId: fsm.BatchStep, Exits: []*apiv1.TaskExit{{Count: 1, Code: 1}}, FirstError: &apiv1.ProgramError{
		Kind: apiv1.ErrorKind_ERROR_KIND_NODE, Name: "ECC", NodeCount: 1, Time: timestamppb.Now(),
	}}
	fence, node := r.log.View().Attempt(id, 1).Fence, &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: a.name}
	r.must(&logv1.Command{Principal: node, Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{
		Node: a.number, Epoch: a.epoch, Instance: a.instance, Reports: []*logv1.TaskReport{
			{JobId: id, Fence: fence, Event: &logv1.TaskReport_StepEnded{StepEnded: ended}},
			{JobId: id, Fence: fence, Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}},
		},
	}}})
	r.must(&logv1.Command{Principal: node, Op: &logv1.Command_ReportHealth{ReportHealth: &logv1.ReportHealth{
		Node: a.number, Epoch: a.epoch, Instance: a.instance, Tested: true,
	}}})
}

func TestAnErrorInAUsersOutputKeepsANodeOnlyFromThatUserForAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(3)
		agents[0].failWithNodeError()
		agents[0].failWithNodeError()
		agents[1].failWithNodeError()
		runForBob := func() string {
			long := spec(1)
			long.TimeLimitS = 86400
			id := r.submitAs("bob", 1001, long)
			r.eventually(time.Minute, "another user's job runs", r.running(id))
			return r.job(id).Status.NodeList
		}
		if node := runForBob(); node != agents[2].name {
			t.Errorf("another user's job has taken %s before the sound node", node)
		}
		own := r.submit(spec(1))
		runForBob()
		time.Sleep(59 * time.Minute)
		if r.running(own)() {
			t.Fatal("the user's own job does not avoid the nodes")
		}
		time.Sleep(time.Minute)
		r.eventually(time.Minute, "it takes one after an hour", r.running(own))
	})
}

func TestAComponentMayNameANodeThatItsUserAvoids(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(3)
		agents[0].failWithNodeError()
		job := spec(1)
		job.Resources = &apiv1.ResourceRequest{Components: []*apiv1.ResourceRequest{spec(1).Resources, spec(1).Resources}}
		job.Resources.Components[1].NodeList = []string{agents[0].name}
		r.eventually(time.Minute, "the job runs", r.running(r.submit(job)))
	})
}
