package timing

import (
	"testing"

	"github.com/muster-hpc/muster/node/environ"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

func TestWhichStepsAreWarned(t *testing.T) {
	jobs, steps := &apiv1.WarnSignal{Signal: 10, LeadS: 60}, &apiv1.WarnSignal{Signal: 12, LeadS: 5}
	shell := &apiv1.WarnSignal{Signal: 10, LeadS: 60, BatchOnly: true}
	for _, c := range []struct {
		name      string
		job, step *apiv1.WarnSignal
		id        uint32
		limit     uint32
		own       uint32
		want      []supervisorv1.Warning
	}{
		{"the script, for steps", jobs, nil, environ.BatchStep, 100, 0, nil},
		{"the script, for it", shell, nil, environ.BatchStep, 100, 0, []supervisorv1.Warning{{Number: 1, Signal: 10, AfterMs: 40_000}}},
		{"a step, for the script", shell, nil, 0, 100, 0, nil},
		{"a step, by the job's limit", jobs, nil, 0, 100, 30, []supervisorv1.Warning{{Number: 1, Signal: 10, AfterMs: 40_000, Tree: true}}},
		{"a step, by its own", nil, steps, 0, 100, 30, []supervisorv1.Warning{{Number: 2, Signal: 12, AfterMs: 25_000, Tree: true}}},
		{"a step, by both", jobs, steps, 0, 100, 0, []supervisorv1.Warning{{Number: 1, Signal: 10, AfterMs: 40_000, Tree: true}, {Number: 2, Signal: 12, AfterMs: 95_000, Tree: true}}},
		{"a limit shorter than the lead", jobs, nil, 0, 10, 0, []supervisorv1.Warning{{Number: 1, Signal: 10, AfterMs: 1, Tree: true}}},
		{"no limit", jobs, steps, 0, environ.Unlimited, 0, nil},
	} {
		order := &nodev1.DesiredAttempt{TimeLimitS: c.limit, Job: &apiv1.Job{Id: 1, Spec: &apiv1.JobSpec{WarnSignal: c.job}}, Fence: &apiv1.Fence{},
			Steps: []*nodev1.DesiredStep{{Step: &apiv1.Step{Id: c.id, Spec: &apiv1.StepSpec{WarnSignal: c.step, TimeLimitS: c.own}}}}}
		_, got := Step{Order: order, LimitS: c.limit}.Limit()
		ok := len(got) == len(c.want)
		for i := range min(len(got), len(c.want)) {
			w := &c.want[i]
			ok = ok && got[i].Number == w.Number && got[i].Signal == w.Signal && got[i].AfterMs == w.AfterMs && got[i].Tree == w.Tree
		}
		if !ok {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}

func TestTheJobsSignalFollowsAChangeOfItsPolicy(t *testing.T) {
	own := &apiv1.WarnSignal{Signal: 10}
	acts := &apiv1.JobSpec{WarnSignal: own, Recovery: &apiv1.RecoveryPolicy{AutoResume: new(true)}}
	observes := &apiv1.JobSpec{WarnSignal: own, Recovery: &apiv1.RecoveryPolicy{Policy: &apiv1.Policy{Observes: true}}}
	script := &nodev1.DesiredStep{Step: &apiv1.Step{Id: environ.BatchStep}}
	s := Step{Order: &nodev1.DesiredAttempt{Job: &apiv1.Job{Spec: observes}, Steps: []*nodev1.DesiredStep{script}}}
	if s.ChangesWith(observes) || s.getsJobsSignal() {
		t.Error("the script of an observed job is signalled")
	}
	for _, spec := range []*apiv1.JobSpec{acts, observes} {
		hasChanged := s.ChangesWith(spec)
		s.ChangedSpec = spec
		warning := s.newWarning(jobsWarning, own, 0)
		if !hasChanged || !s.getsJobsSignal() || (warning.ScriptSignal != 0) != (spec == acts) || warning.Signal != 0 {
			t.Errorf("%v: the supervisor gets %v", spec, warning)
		}
	}
}

func TestAServiceIsWarnedOnlyWithoutATrainer(t *testing.T) {
	for _, hasTrainer := range []bool{false, true} {
		roles := []*apiv1.JobRole{{Service: true}, {Service: !hasTrainer}}
		order := &nodev1.DesiredAttempt{
			Job:   &apiv1.Job{Spec: &apiv1.JobSpec{Roles: roles, WarnSignal: &apiv1.WarnSignal{Signal: 10, LeadS: 60}}},
			Steps: []*nodev1.DesiredStep{{Step: &apiv1.Step{Spec: &apiv1.StepSpec{Role: new(uint32(0)), Group: &apiv1.StepGroup{}}}}},
		}
		if _, got := (Step{Order: order, LimitS: 100}).Limit(); (len(got) == 0) != hasTrainer {
			t.Errorf("with a trainer %t: %v", hasTrainer, got)
		}
	}
}
