package policy

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestEveryKindHasItsRow(t *testing.T) {
	for number := range apiv1.FindingKind_name {
		if kind := apiv1.FindingKind(number); RowOf(kind).Kind != kind {
			t.Errorf("%v has the row %+v", kind, RowOf(kind))
		}
	}
}

func complete(t *testing.T, recovery *apiv1.RecoveryPolicy, partition *apiv1.Partition, site *apiv1.Settings) *apiv1.JobSpec {
	t.Helper()
	spec := &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_BATCH, Requeue: true, Recovery: recovery}
	if err := Complete(spec, partition, site); err != nil {
		t.Fatal(err)
	}
	return spec
}

func TestTheJobOverrulesTheSiteAndAnOptionOverrulesBoth(t *testing.T) {
	site := &apiv1.Settings{HangStillS: 100, Responses: []*apiv1.FindingRule{{Finding: NaNLoss, Response: Off}, {Finding: Outage, Response: Off}}}
	own := &apiv1.Policy{Rules: []*apiv1.FindingRule{{Finding: NaNLoss, Response: Warn}}, Limits: &apiv1.PolicyLimits{BusySilenceS: 900}}
	spec := complete(t, &apiv1.RecoveryPolicy{AutoResume: new(true), Policy: own, IgnoreStepFailures: true}, nil, site)
	for kind, want := range map[apiv1.FindingKind]apiv1.Response{NaNLoss: Warn, Outage: Off, Crash: Act, FailedStep: Warn, UnfinishedRun: Warn} {
		if got := ResponseTo(spec, kind); got != want {
			t.Errorf("%v: %v, not %v", kind, got, want)
		}
	}
	if stored := spec.Recovery.Policy; len(stored.Rules) != int(SecondSuccessor) || stored.Limits.StandstillS != 100 || stored.Limits.BusySilenceS != 900 {
		t.Error(stored)
	}
}

func TestObservingTouchesNoFileOrProcess(t *testing.T) {
	spec := complete(t, &apiv1.RecoveryPolicy{Policy: &apiv1.Policy{Observes: true}}, &apiv1.Partition{AutoResume: true}, nil)
	for _, row := range Rows {
		// A job with --requeue leaves a node with a hardware error too.
		if Acts(spec, row.Kind) != (row.Kind == SuspectNode) || !Watches(spec, row.Kind) {
			t.Errorf("%s: %v", row.Name, ResponseTo(spec, row.Kind))
		}
	}
}

func TestAPartitionThatObservesChangesNoAction(t *testing.T) {
	observing := &apiv1.Partition{Observe: true}
	plain := complete(t, &apiv1.RecoveryPolicy{Hang: &apiv1.HangDetection{TimeoutS: 60}}, nil, nil)
	spec := complete(t, &apiv1.RecoveryPolicy{Hang: &apiv1.HangDetection{TimeoutS: 60}}, observing, nil)
	for _, row := range Rows {
		if Acts(spec, row.Kind) != Acts(plain, row.Kind) || !Watches(spec, row.Kind) {
			t.Errorf("%s: %v", row.Name, ResponseTo(spec, row.Kind))
		}
	}
	if declined := complete(t, &apiv1.RecoveryPolicy{AutoResume: new(false)}, observing, nil); Applies(declined) || Applies(plain) {
		t.Error("a job observes that has declined, or is in another partition")
	}
}

func TestABadPolicyIsRefused(t *testing.T) {
	rule := &apiv1.FindingRule{Finding: Crash, Response: Off}
	for name, recovery := range map[string]*apiv1.RecoveryPolicy{
		"two rules":     {AutoResume: new(true), Policy: &apiv1.Policy{Rules: []*apiv1.FindingRule{rule, rule}}},
		"no response":   {AutoResume: new(true), Policy: &apiv1.Policy{Rules: []*apiv1.FindingRule{{Finding: Crash}}}},
		"a short limit": {AutoResume: new(true), Policy: &apiv1.Policy{Limits: &apiv1.PolicyLimits{StandstillS: 5}}},
		"no effect":     {Policy: &apiv1.Policy{Rules: []*apiv1.FindingRule{rule}}},
	} {
		if Complete(&apiv1.JobSpec{Recovery: recovery}, nil, nil) == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
