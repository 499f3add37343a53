package qualify

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// shellStep is a step of one CPU that runs a script. The first command that fails ends it.
func shellStep(name, script string, args ...string) *apiv1.StepSpec {
	return &apiv1.StepSpec{
		Name: name, Args: append([]string{"/bin/sh", "-ec", prelude + script, "sh"}, args...), WorkDir: "/", StdinPath: "/dev/null",
		Resources:   &apiv1.ResourceRequest{Ntasks: 1, CpusPerTask: 1, Exact: true},
		TaskOptions: &apiv1.TaskOptions{Mpi: "none"},
	}
}

// stepResult is what a step had and did.
type stepResult struct {
	share   *apiv1.NodeShare
	state   apiv1.StepState
	output  string
	elapsed time.Duration
}

// runStep returns an error unless the step completes. The result is filled in as far as it is known.
func (t *testJob) runStep(ctx context.Context, spec *apiv1.StepSpec) (stepResult, error) {
	created, err := t.createStep(ctx, spec)
	if err != nil {
		return stepResult{}, err
	}
	return t.awaitStep(ctx, created)
}

func (t *testJob) createStep(ctx context.Context, spec *apiv1.StepSpec) (*apiv1.CreateStepResponse, error) {
	return t.api.Jobs().CreateStep(ctx,
		&apiv1.CreateStepRequest{RequestId: client.NewRequestID(), JobId: t.jobID, Spec: spec, Environment: t.packEnvironment()})
}

func (t *testJob) awaitStep(ctx context.Context, created *apiv1.CreateStepResponse) (result stepResult, _ error) {
	step := created.Step
	err := poll(ctx, func() (bool, error) {
		answer, err := t.api.Jobs().GetStep(ctx, &apiv1.GetStepRequest{JobId: t.jobID, StepId: step.Id})
		step = answer.GetStep()
		return step.GetState() >= apiv1.StepState_STEP_STATE_COMPLETED, err
	})
	if err != nil {
		return result, err
	}
	log, err := t.api.Logs().ReadLog(ctx, &apiv1.ReadLogRequest{JobId: t.jobID, StepId: &step.Id, Attempt: step.Attempt})
	result = stepResult{share: created.Shares[0], state: step.State, output: strings.TrimSpace(log.GetText())}
	result.elapsed = time.Duration(step.ElapsedMs) * time.Millisecond
	if step.State != apiv1.StepState_STEP_STATE_COMPLETED {
		task := step.FirstFailure
		exit := fmt.Sprintf("exit code %d, signal %d", task.GetCode(), task.GetSignal())
		cause := cmp.Or(step.FirstError.GetText(), strings.Join(strings.Fields(task.GetLastLines()), " "), step.EndSentence, exit)
		err = fmt.Errorf("the step ended as %s: %s", notation.EnumName(step.State), cause)
	}
	return result, err
}

// expectOutput runs a step that must complete, and print want. A task prolog may print other lines.
func (t *testJob) expectOutput(ctx context.Context, spec *apiv1.StepSpec, want string) error {
	result, err := t.runStep(ctx, spec)
	if err == nil && !strings.Contains(result.output, want) {
		return fmt.Errorf("the task printed %.200q instead of %q", result.output, want)
	}
	return err
}

func (r stepResult) value(key string) string { return findValue(r.output, key) }

// findValue returns the rest of the first line that begins with "key=".
func findValue(output, key string) string {
	_, rest, _ := strings.Cut("\n"+output, "\n"+key+"=")
	line, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(line)
}
