package drill

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAnIgnoredNoticeCostsTheWorkSinceTheLastSave(t *testing.T) {
	at := func(s int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: s} }
	notice := &apiv1.Drill{Kind: apiv1.Drill_KIND_NOTICE, Time: at(100), Resume: &apiv1.ProtectionCheck{Answer: yes}}
	attempts := []*apiv1.Attempt{{Number: 1, Drill: notice, EndTime: at(220)}, {
		Number: 2, StartTime: at(221),
		Resume: &apiv1.ResumePoint{SaveTime: at(215)}, Progress: &apiv1.Progress{FirstTime: at(230)},
	}}
	for answer, want := range map[apiv1.ProtectionCheck_Answer]string{
		no:  "notice 5.0 s 0.0 s 1.0 s 9.0 s 15.0 s",
		yes: "notice 0.0 s 120.0 s 1.0 s 9.0 s 130.0 s",
	} {
		var out strings.Builder
		checks := []*apiv1.ProtectionCheck{{Question: apiv1.ProtectionCheck_QUESTION_NOTICE, Answer: answer}}
		job := &apiv1.GetJobResponse{Attempts: attempts, Protection: &apiv1.Protection{Checks: checks}}
		d := &drill{app: &cli.App{}, job: job, drilled: []uint32{1}}
		d.app.Out = &out
		d.printCosts()
		if got := strings.Join(strings.Fields(out.String()), " "); !strings.HasSuffix(got, want) {
			t.Errorf("%v: got %q, want %q", answer, got, want)
		}
	}
}

func TestADrillStopsWaitingOnlyIfNoStepCanShowTheResume(t *testing.T) {
	for restarted, stops := range map[*apiv1.Attempt]bool{
		{Number: 2, HasSaved: true}: true,
		{Number: 2}:                 false,
		{Number: 2, HasSaved: true, FirstTrainingStep: 5}:                false,
		{Number: 2, HasSaved: true, Resume: &apiv1.ResumePoint{Step: 5}}: false,
	} {
		d := &drill{job: &apiv1.GetJobResponse{Attempts: []*apiv1.Attempt{{Number: 1, HasSaved: true}, restarted}}}
		if _, err := d.hasResumed(1); (err != nil) != stops {
			t.Errorf("%v: %v", restarted, err)
		}
	}
}
