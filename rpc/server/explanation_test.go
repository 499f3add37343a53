package server

import (
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestASharedExplanationIsRedactedForEachCaller(t *testing.T) {
	g := newSecretive(t)
	explain := func(caller *client.Client, job uint32) (string, error) {
		explanations := queryv1connect.NewExplanationServiceClient(connect.NewClient(caller.Transport()))
		for {
			answer, err := explanations.GetJobExplanation(t.Context(), &queryv1.GetJobExplanationRequest{JobId: job})
			if err != nil || answer.Explanation != nil {
				return answer.GetExplanation().String(), err
			}
		}
	}
	secret := fmt.Sprint(secretRunning)
	for _, job := range []uint32{beasJob, secretArray} {
		if text, err := explain(g.bea, job); err != nil || !strings.Contains(text, secret) {
			t.Fatalf("while jobs are public: got %q, %v; want job %s named", text, err, secret)
		}
	}
	g.makeJobsPrivate()
	if text, err := explain(g.bea, beasJob); err != nil || strings.Contains(text, secret) {
		t.Errorf("once jobs are private: got %q, %v; want job %s hidden", text, err, secret)
	}
	if text, err := explain(g.bea, secretArray); errdetail.Reason(err) != "JOB_UNKNOWN" {
		t.Errorf("another user's job: got %q, %v; want JOB_UNKNOWN", text, err)
	}
	if text, err := explain(g.root, beasJob); err != nil || !strings.Contains(text, secret) {
		t.Errorf("an admin afterwards: got %q, %v; want job %s named", text, err, secret)
	}
}
