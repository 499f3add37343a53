package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestOnlyTheSurvivorsOfACrashUnderAutoResumeAreEndedEarly(t *testing.T) {
	const auto = "recovery {auto_resume: true} "
	for _, c := range []struct {
		spec, order, step string
		endsStep          bool
		graceS            uint32
	}{
		{spec: auto, endsStep: true, graceS: 5},
		{spec: auto, order: "signals {signal: 9}", endsStep: true, graceS: 5},
		{spec: auto, order: "signals {signal: 10}", endsStep: true, graceS: 30},
		{spec: auto, order: "notice {}", endsStep: true, graceS: 30},
		{spec: auto, step: "final_state: STEP_STATE_CANCELLED", endsStep: true, graceS: 30},
		{spec: auto + "kill_grace_s: 30", endsStep: true, graceS: 30},
		{spec: auto + "warn_signal {lead_s: 90}", order: "time_limit_s: 3600", graceS: 5},
		{spec: auto + "warn_signal {lead_s: 90}", order: "time_limit_s: 60", graceS: 30},
		{spec: "recovery {auto_resume: true, exit_rules {}}", graceS: 5},
		{spec: "recovery {auto_resume: true, group_size: 2}", graceS: 5},
		{spec: "recovery {auto_resume: true, ignore_step_failures: true}", graceS: 5},
		{spec: "requeue: true", graceS: 30},
		{spec: "recovery {auto_resume: true, policy {}}", endsStep: true, graceS: 5},
		{spec: "recovery {auto_resume: true, policy {}, ignore_step_failures: true}", graceS: 30},
		{spec: "recovery {auto_resume: true, policy {rules {finding: FINDING_KIND_FAILED_STEP, response: RESPONSE_WARN}}}", graceS: 30},
		{spec: "recovery {policy {observes: true}}", graceS: 30},
	} {
		order, settings := &nodev1.DesiredAttempt{}, &apiv1.Settings{RecoveryGraceS: 5}
		text := "job {spec {" + c.spec + "}} steps {step {" + c.step + "}} " + c.order
		if err := prototext.Unmarshal([]byte(text), order); err != nil {
			t.Fatal(err)
		}
		order.Job.Status = &apiv1.JobStatus{StartTime: timestamppb.Now()}
		endsStep := slices.Contains(recoveryVariables(order, settings), "SLURM_KILL_BAD_EXIT=1")
		graceS := chooseGraceS(Action{Order: order, StepOrder: order.Steps[0], GraceS: 30}, settings)
		if endsStep != c.endsStep || graceS != c.graceS {
			t.Errorf("%+v: got %v and %d s", c, endsStep, graceS)
		}
	}
	resumes := &apiv1.JobSpec{Recovery: &apiv1.RecoveryPolicy{AutoResume: new(true)}}
	if crashEndsStep(resumes, &apiv1.Settings{RequeueExitHold: []uint32{42}}) {
		t.Error("the exit code that holds a job would be lost")
	}
}

func TestAJobGetsOnlyTheVariablesAndSignalsThatItsPolicyActsWith(t *testing.T) {
	const warns = "auto_resume: true, policy {rules {finding: FINDING_KIND_%s, response: RESPONSE_WARN}}"
	for recovery, want := range map[string]string{
		"auto_resume: true":                                   "PYTHONUNBUFFERED TORCH_ELASTIC_SHUTDOWN_TIMEOUT SLURM_KILL_BAD_EXIT signals",
		"policy {observes: true}":                             "",
		"policy {observes: true}, is_partition_default: true": "",
		fmt.Sprintf(warns, "NOTICE"):                          "PYTHONUNBUFFERED SLURM_KILL_BAD_EXIT",
		fmt.Sprintf(warns, "CRASH"):                           "TORCH_ELASTIC_SHUTDOWN_TIMEOUT SLURM_KILL_BAD_EXIT signals",
	} {
		order := &nodev1.DesiredAttempt{}
		if err := prototext.Unmarshal([]byte("job {spec {recovery {"+recovery+"}}}"), order); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, variable := range recoveryVariables(order, nil) {
			name, _, _ := strings.Cut(variable, "=")
			got = append(got, name)
		}
		if isForScriptsPrograms(&apiv1.SignalOrder{Signal: 10}, order.Job.Spec) {
			got = append(got, "signals")
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", recovery, got, want)
		}
	}
}

func TestTheJobsSignalFollowsAChangeOfItsPolicy(t *testing.T) {
	own := &apiv1.WarnSignal{Signal: 10}
	acts := &apiv1.JobSpec{WarnSignal: own, Recovery: &apiv1.RecoveryPolicy{AutoResume: new(true)}}
	observes := &apiv1.JobSpec{WarnSignal: own, Recovery: &apiv1.RecoveryPolicy{Policy: &apiv1.Policy{Observes: true}}}
	s := &step{id: environ.BatchStep, record: &nodev1.StepRecord{Order: &nodev1.DesiredAttempt{Job: &apiv1.Job{Spec: observes}}}}
	if s.followPolicy(observes); s.getsJobsSignal() || s.newLimit {
		t.Error("the script of an observed job is signalled")
	}
	for _, spec := range []*apiv1.JobSpec{acts, observes} {
		s.newLimit = false
		s.followPolicy(spec)
		warning := s.newWarning(jobsWarning, own, 0)
		if !s.newLimit || !s.getsJobsSignal() || (warning.ScriptSignal != 0) != (spec == acts) || warning.Signal != 0 {
			t.Errorf("%v: the supervisor gets %v", spec, warning)
		}
	}
}

func TestTheLastScanRunsDuringTheFailureChecksButNotDuringAnEpilog(t *testing.T) {
	for epilog, want := range map[string]string{"": "check scan Forgotten", "/bin/true": "scan check Forgotten"} {
		f, work := newFake(t), t.TempDir()
		events := &timeline{t: t, path: filepath.Join(work, "events")}
		f.epilog, f.checks = epilog, []*apiv1.HealthCheck{{
			Name: "fabric", Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_ON_FAILURE},
			Command: []string{"/bin/sh", "-c", `echo check >>$0; until tail -2 $0 | grep -q scan; do sleep 0.01; done`, events.path},
		}}
		a := f.begin(filepath.Join(work, "agent"), func(c *Config) { c.Checkpoints = events }).a
		awaitEvent := func(event string) {
			waitFor(t, func() bool {
				text, _ := os.ReadFile(events.path) // It is missing at first.
				return strings.Contains(string(text), event)
			})
		}
		// Without an epilog, the scan and the check each wait for the other.
		gate := hook.Hook{Forgotten: func(hook.Attempt) { events.add("Forgotten") }}
		gate.BeforeCleanup = func(context.Context, hook.Attempt) { events.add("cleanup") }
		if epilog == "" {
			gate.AfterCleanup = func(context.Context, hook.Attempt) { awaitEvent("check") }
		}
		a.mu.Lock()
		a.hooks = slices.Insert(a.hooks, 0, gate)
		a.mu.Unlock()
		f.batch(3, work, "#!/bin/sh\nexit 1\n", func(d *nodev1.DesiredAttempt) {
			d.WantsEvidence = true
			d.Job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/ckpt"}, ScanIntervalS: 3600}
		})
		f.through(3, environ.BatchStep)
		f.want(3, ended)
		awaitEvent("Forgotten")
		if got := strings.Join(strings.Fields(read(t, events.path)), " "); !strings.Contains(got, "cleanup "+want) {
			t.Errorf("with the epilog %q: %s, want %s", epilog, got, want)
		}
	}
}
