package server

import (
	"fmt"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestOutputsArePublishedThroughAnyController(t *testing.T) {
	c := newCluster(t, 2)
	n1, _ := c.join("n1")
	alice := c.user(1000, "alice", c.members[1])
	job := submitOne(t, alice, "a")
	publish := func(json string) string {
		_, err := alice.Jobs().PublishOutputs(t.Context(), &apiv1.PublishOutputsRequest{RequestId: client.NewRequestID(), JobId: job, Json: []byte(json)})
		return errdetail.Reason(err)
	}
	if got := publish(`{"a":1}`); got != "JOB_NOT_RUNNING" {
		t.Errorf("a job that waits published: %q", got)
	}
	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{
		JobId: job, Fence: c.place(job, n1), Prepared: []*apiv1.PreparedNode{{Node: n1}}}}})
	large := fmt.Sprintf(`"%s"`, strings.Repeat("x", 900<<10))
	for _, json := range []string{`{"a":1, "b":2}`, `{"large":` + large + `,"b":null}`} {
		if got := publish(json); got != "" {
			t.Fatalf("refused: %s", got)
		}
	}
	for _, unfinished := range []bool{false, true} {
		want := ""
		if unfinished {
			want = `{"a":1,"large":` + large + `}`
		}
		got, err := alice.Jobs().GetOutputs(t.Context(), &apiv1.GetOutputsRequest{JobId: job, Unfinished: unfinished})
		if err != nil || string(got.Json) != want {
			t.Errorf("unfinished %t: %d bytes, want %d: %v", unfinished, len(got.GetJson()), len(want), err)
		}
	}
	if _, err := c.user(2000, "bob").Jobs().GetOutputs(t.Context(), &apiv1.GetOutputsRequest{JobId: job, Unfinished: true}); errdetail.Reason(err) != "PERMISSION_DENIED" {
		t.Errorf("another user may see them: %v", err)
	}
}
