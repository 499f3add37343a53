package server

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
)

const secretOutput = "password=hunter2"

// failTask gives zelda a job on two nodes, whose first task has failed while its second runs on, and returns its id.
func (g guarded) failTask() uint32 {
	first, epoch := g.join("n2")
	second, _ := g.join("n3")
	job := g.submit(g.ann, func(j *apiv1.JobSubmission) {
		j.Script, j.Spec.Kind, j.Spec.Args, j.Spec.Account = nil, apiv1.JobKind_JOB_KIND_RUN, []string{"train"}, "lab"
		j.Spec.Resources.NodesMin, j.Spec.Resources.Ntasks = 2, 2
	}).JobId
	fence := g.place(job, first, second)
	g.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{JobId: job, Fence: fence,
		Prepared: []*apiv1.PreparedNode{{Node: first, Address: "10.0.0.2", Port: 1000}, {Node: second, Address: "10.0.0.3", Port: 1000}}}}})
	ended := &logv1.StepEnded{Exits: []*apiv1.TaskExit{{Count: 1, Code: 3}}, FirstFailure: &apiv1.FailedTask{Code: 3, LastLines: secretOutput}}
	ended.FirstError = &apiv1.ProgramError{
		Kind: apiv1.ErrorKind_ERROR_KIND_SCRIPT, Text: secretOutput, Location: secretOutput, Time: timestamppb.Now(),
	}
	progressed := &logv1.Progressed{LossMicros: new(int64(7)), LossRange: &apiv1.LossRange{LowestMicros: 7, HighestMicros: 9}}
	g.apply(&apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: "n2"}, &logv1.Command{Op: &logv1.Command_ReportTasks{
		ReportTasks: &logv1.ReportTasks{Node: first, Epoch: epoch, Instance: instance("n2"), Reports: []*logv1.TaskReport{
			{JournalId: 1, JobId: job, Fence: fence, Event: &logv1.TaskReport_Progressed{Progressed: progressed}},
			{JournalId: 2, JobId: job, Fence: fence, Event: &logv1.TaskReport_StepEnded{StepEnded: ended}}}}}})
	return job
}

// Strangers go first, so that the owner's answers show that the state has kept the text.
func TestNoProcedureQuotesOutputToACallerWhoMayNotReadTheLogs(t *testing.T) {
	g := newSecretive(t)
	job := g.failTask()
	quoting := map[protoreflect.Name]bool{"GetJob": true, "GetJobDetail": true, "GetStep": true, "ListJobs": true, "WatchJobs": true}
	strangers := map[string]*client.Client{"another user": g.bea, "a coordinator": g.user(1003, "cora"), "a node": g.agentOf("n1")}
	for _, method := range apiMethods() {
		mayEndTheJob := method.Input().Fields().ByName("request_id") != nil
		waitsForTheJob := method.Name() == "WaitJob"
		if mayEndTheJob || waitsForTheJob {
			continue
		}
		for name, stranger := range strangers {
			answer := answersAbout(t, stranger, method, job)
			mustShowFailure := quoting[method.Name()] && !strings.HasPrefix(answer, rpc.ReasonNotAllowed)
			if strings.Contains(answer, secretOutput) || (mustShowFailure && !strings.Contains(answer, "first_failure")) {
				t.Errorf("%s must show %s the failed task without its output:\n%s", method.Name(), name, answer)
			}
		}
		if !quoting[method.Name()] {
			continue
		}
		for name, reader := range map[string]*client.Client{"the owner": g.ann, "an operator": g.otto} {
			if answer := answersAbout(t, reader, method, job); !strings.Contains(answer, secretOutput) {
				t.Errorf("%s hides the output from %s:\n%s", method.Name(), name, answer)
			}
		}
	}
}

func TestProtectionShowsTheLossOnlyToThoseWhoMayReadTheLogs(t *testing.T) {
	g := newSecretive(t)
	job := g.failTask()
	for caller, want := range map[*client.Client]int64{g.ann: 7, g.otto: 7, g.bea: 0} {
		answer, err := caller.Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: job})
		if got := answer.GetProtection(); got == nil || got.GetLossMicros() != want {
			t.Errorf("got %v, %v; want a loss of %d", got, err, want)
		}
		if sample := answer.Attempts[0].Samples[0]; (sample.LossRange != nil) != (want > 0) {
			t.Errorf("a caller who is shown the loss %d gets the sample %v", want, sample)
		}
	}
}

func TestOnlyItsOwnerSeesTheTextOfAnAttemptsFirstError(t *testing.T) {
	g := newSecretive(t)
	job := g.failTask()
	view := g.members[0].View()
	attempt := &apiv1.Attempt{FirstError: view.Step(job, 1, 0).FirstError}
	stranger := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 4711, Name: "eve"}
	owner := &apiv1.Principal{Kind: stranger.Kind, Uid: view.Job(job).Owner.Uid, Name: "the owner"}
	for _, caller := range []*apiv1.Principal{stranger, owner} {
		shown := privacy.Attempt(view, caller, view.Job(job), attempt)
		if strings.Contains(shown.String(), secretOutput) == (caller == stranger) {
			t.Errorf("%s sees %v", caller.Name, shown)
		}
	}
}

func TestCallersWhoWaitTogetherShareNoPageWithOutput(t *testing.T) {
	g := newSecretive(t)
	g.failTask()
	for _, order := range [][]*client.Client{{g.ann, g.bea}, {g.bea, g.ann}} {
		listTogether(t, g, order, func(caller *client.Client) {
			page, err := caller.Jobs().ListJobs(t.Context(), &apiv1.ListJobsRequest{Steps: true, Page: &apiv1.Page{Token: encodeToken(1)}})
			if isOwner := caller == g.ann; err != nil || strings.Contains(page.String(), secretOutput) != isOwner {
				t.Errorf("the caller is the owner: %v; got %v, %v", isOwner, page.GetSteps(), err)
			}
		})
	}
}
