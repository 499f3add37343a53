package policies

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// FuzzPolicyChange checks that whatever `muster policy set` accepts gives a valid policy, and that the words of
// `muster policy show` give the same policy again.
func FuzzPolicyChange(f *testing.F) {
	for _, words := range []string{
		"nan-loss=warn standstill=20m", "standstill=off standstill=1h30m NaN_lines=3", "crash=false crash=act",
		"confirmed-standstill=30.5s busy-silence=168h outage-retry=1s", "stalled-tries=3", "standstill=1:30", "=",
	} {
		f.Add(words)
	}
	f.Fuzz(func(t *testing.T, words string) {
		change, err := recovery.ParseChange(strings.Fields(words))
		if err != nil {
			return
		}
		implied := &apiv1.Policy{Rules: []*apiv1.FindingRule{{Finding: policy.InterruptedRun, Response: policy.Act}}}
		changed := policy.Change(policy.Resolve(implied, nil), change)
		if err := policy.Check(changed.Rules, changed.Limits); err != nil {
			t.Fatal(err)
		}
		spec := &apiv1.JobSpec{Recovery: &apiv1.RecoveryPolicy{AutoResume: new(true), Policy: changed}}
		shown := newReport(&apiv1.GetJobResponse{Job: &apiv1.Job{Spec: spec}})
		printed := strings.Fields(formatLimits(shown.Limits))
		for name, response := range shown.Responses {
			printed = append(printed, name+"="+response)
		}
		again, err := recovery.ParseChange(printed)
		if err != nil || !proto.Equal(policy.Change(nil, again), changed) {
			t.Fatalf("%q gives %v (%v), want %v", printed, again, err, changed)
		}
	})
}
