package jobselect

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// fixedPlan gives one answer, or none if that is nil.
type fixedPlan struct {
	apiv1connect.PlanServiceClient
	answer *apiv1.ExplainJobResponse
}

func (p fixedPlan) ExplainJob(ctx context.Context, _ *apiv1.ExplainJobRequest) (*apiv1.ExplainJobResponse, error) {
	if p.answer == nil {
		<-ctx.Done()
	}
	return p.answer, ctx.Err()
}

func TestOnlyAKnownObstacleStopsARestart(t *testing.T) {
	stranded := &apiv1.ExplainJobResponse{Restart: &apiv1.RestartCheck{CauseMessage: "the cause", RemedyMessage: "the remedy"}}
	for name, c := range map[string]struct {
		answer        *apiv1.ExplainJobResponse
		isForced      bool
		note, refusal string
	}{
		"no obstacle":         {answer: &apiv1.ExplainJobResponse{Restart: &apiv1.RestartCheck{}}},
		"an obstacle":         {answer: stranded, refusal: "job 7 was left running, because it would not start again: the cause; the remedy"},
		"forced":              {answer: stranded, isForced: true, note: "job 7 will not start again: the cause"},
		"an older controller": {answer: &apiv1.ExplainJobResponse{}, note: "unknown"},
		"no answer":           {note: "unknown"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var stderr strings.Builder
			refusal := ""
			if err := CheckRestart(t.Context(), &cli.App{ErrOut: &stderr}, fixedPlan{answer: c.answer}, 7, c.isForced); err != nil {
				refusal = err.Error()
			}
			matches := func(got, want string) bool { return strings.Contains(got, want) && (got == "") == (want == "") }
			if !matches(stderr.String(), c.note) || !matches(refusal, c.refusal) {
				t.Errorf("%s: note %q, refusal %q", name, stderr.String(), refusal)
			}
		})
	}
}
