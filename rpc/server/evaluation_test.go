package server

import (
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func TestTheSubmitHookSeesAnEvaluationHoweverItIsSent(t *testing.T) {
	c := newCluster(t, 1)
	c.hook(`spec=$(cat); case $spec in
		*training*) ;;
		*forbidden*) echo not here >&2; exit 1;;
		*) echo "$spec" | sed 's/}$/,"account":"physics"}/';;
		esac`)
	jobs := []*apiv1.JobSubmission{batch("training"), batch("training"), batch("training")}
	jobs[0].Evaluation = batch("score")
	jobs[1].Evaluation = batch("forbidden")
	jobs[2].Spec.Evaluation = &apiv1.EvaluationOptions{Job: batch("forbidden").Spec}
	request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: jobs}
	answer, err := c.user(1000, "alice").Jobs().SubmitJobs(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	stored := c.members[0].View().Job(answer.Results[0].JobId)
	if stored.GetSpec().GetEvaluation().GetJob().GetAccount() != "physics" {
		t.Errorf("the hook's change is lost: %v, %v", answer.Results[0], stored)
	}
	for _, result := range answer.Results[1:] {
		if !strings.Contains(result.Refusal.GetSentence(), "not here") {
			t.Errorf("the hook's refusal is lost: %v", result)
		}
	}
}

func TestAnEvaluationHasItsTrainingsAccountUnlessItNamesOne(t *testing.T) {
	c := newCluster(t, 1)
	for _, test := range []struct{ training, evaluation, want string }{
		{"project", "", "project"}, {"project", "scoring", "scoring"}, {"", "", ""},
	} {
		job := batch("training")
		job.Evaluation = batch("score")
		job.Spec.Account, job.Evaluation.Spec.Account = test.training, test.evaluation
		request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{job}}
		answer, err := c.user(1000, "alice").Jobs().SubmitJobs(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		stored := c.members[0].View().Job(answer.Results[0].JobId).GetSpec().GetEvaluation().GetJob()
		if stored == nil || stored.Account != test.want {
			t.Errorf("%+v: %v, with the evaluation %v", test, answer.Results[0], stored)
		}
	}
}
