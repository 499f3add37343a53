package jobchange

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm/parts/updates"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// errHookSaidNo is wrapped by the error of a hook that ran and refused, as opposed to one that failed.
var errHookSaidNo = errors.New("the submit hook refused")

// hookQuestion says why the hook is asked, and about whose job.
type hookQuestion struct {
	action string
	owner  *apiv1.Principal
}

// runHook asks the site's submission program about a specification. The program gets it as JSON on stdin, the job's owner in
// MUSTER_USER, MUSTER_UID and MUSTER_GID, and MUSTER_ACTION and MUSTER_CALLER_UID; it prints nothing or a changed specification, or
// exits with another code than 0 and says why on stderr. It may be asked more than once about the same job, because callers repeat
// requests.
func (s *Service) runHook(ctx context.Context, program string, question hookQuestion, spec *apiv1.JobSpec) (*apiv1.JobSpec, error) {
	release, err := s.hooks.Acquire(ctx)
	if err != nil {
		return nil, hookRefusal(program, "the submit hook is busy with other jobs; try again in a moment")
	}
	defer release()
	input, err := protojson.Marshal(spec)
	if err != nil {
		return nil, fmt.Errorf("write the job specification for the submit hook: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, hookTimeout)
	defer cancel()
	principal := question.owner
	stdout, stderr := subprocess.Head{Limit: maxHookOutput}, subprocess.Head{Limit: maxHookOutput}
	cmd := subprocess.Command(ctx, program)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(input), &stdout, &stderr
	cmd.Env = append(cmd.Env,
		"MUSTER_USER="+principal.Name, fmt.Sprintf("MUSTER_UID=%d", principal.Uid), fmt.Sprintf("MUSTER_GID=%d", principal.Gid),
		"MUSTER_ACTION="+question.action, fmt.Sprintf("MUSTER_CALLER_UID=%d", rpc.PrincipalOf(ctx).Uid))
	err = cmd.Run()
	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		s.core.Log.Warn("the submit hook timed out", "program", program, "limit", hookTimeout)
		return nil, hookRefusal(program, fmt.Sprintf("the site's submit hook %s did not respond within %s; contact an operator", program, hookTimeout))
	case errors.As(err, &exit) && !exit.Exited():
		s.core.Log.Error("the submit hook was killed by a signal", "program", program, "state", exit.String())
		return nil, hookRefusal(program, fmt.Sprintf("the site's submit hook %s was killed by a signal (%s); contact an operator", program,
			strings.TrimPrefix(exit.String(), "signal: ")))
	case errors.As(err, &exit):
		sentence := strings.TrimSpace(stderr.String())
		if sentence == "" {
			sentence = fmt.Sprintf("the site's submit hook %s refused the job without giving a reason (%s)", program, exit)
		}
		return nil, errors.Join(hookRefusal(program, sentence), errHookSaidNo)
	case err != nil:
		s.core.Log.Error("the submit hook cannot be run", "program", program, "error", err)
		return nil, hookRefusal(program, fmt.Sprintf("the site's submit hook cannot be run (%v); contact an operator", err))
	}
	if stdout.Truncated {
		return nil, hookRefusal(program, fmt.Sprintf("the site's submit hook %s printed more than %d bytes; contact an operator", program, maxHookOutput))
	}
	if len(bytes.TrimSpace(stdout.Bytes())) == 0 {
		return spec, nil
	}
	changed := &apiv1.JobSpec{}
	if err := protojson.Unmarshal(stdout.Bytes(), changed); err != nil {
		s.core.Log.Error("the submit hook printed no job specification", "program", program, "error", err)
		return nil, hookRefusal(program, fmt.Sprintf("the site's submit hook %s printed an invalid job specification (%v); contact an operator", program, err))
	}
	if !proto.Equal(changed, spec) {
		s.core.Log.Info("the submit hook changed a job", "program", program, "user", principal.Name, "job_name", spec.Name)
	}
	return changed, nil
}

func hookRefusal(program, sentence string) error {
	return rpc.Refuse(connect.CodeFailedPrecondition, rpc.ReasonSubmitHook, "submit hook "+program, sentence)
}

// askHookAboutChange shows the submit hook a job as it would be after a change. An update cannot carry the hook's edits, so it is
// refused if the hook edits a field that the update sets, or a field that the hook leaves alone in the unchanged job.
func (s *Service) askHookAboutChange(ctx context.Context, change updates.JobChange, after *apiv1.JobSpec) *apiv1.ErrorDetail {
	program := change.View.Settings().GetSubmitHook()
	question := hookQuestion{action: hookAction(change.Request), owner: change.Owner()}
	subject := fmt.Sprintf("job %d", change.Job.Id)
	answer, err := s.runHook(ctx, program, question, after)
	if err != nil {
		// A running job that requeues itself is about to exit. A broken hook must not end its run.
		selfRequeue := change.Request.GetRequeue() && change.Request.Attempt != 0
		if selfRequeue && !errors.Is(err, errHookSaidNo) {
			return nil
		}
		return intake.DetailOf(err, subject)
	}
	before := change.Before()
	edited := differingFields(after.ProtoReflect(), answer.ProtoReflect())
	updated := differingFields(before.ProtoReflect(), after.ProtoReflect())
	if len(edited) == 0 || len(updated) == 0 {
		return nil
	}
	var editedAnyway []string
	if usual, err := s.runHook(ctx, program, question, before); err == nil {
		editedAnyway = differingFields(before.ProtoReflect(), usual.ProtoReflect())
		// An edit that depends on the update is not one that the hook makes anyway.
		dependent := differingFields(usual.ProtoReflect(), answer.ProtoReflect())
		editedAnyway = slices.DeleteFunc(editedAnyway, func(field string) bool { return slices.Contains(dependent, field) && field != "comment" })
	}
	conflicts := slices.DeleteFunc(edited, func(field string) bool {
		return slices.Contains(editedAnyway, field) && !slices.Contains(updated, field)
	})
	if len(conflicts) == 0 {
		return nil
	}
	return intake.DetailOf(hookRefusal(program, fmt.Sprintf(
		"the site's submit hook would change %s of a job like this; choose another value, or submit a new job", strings.Join(conflicts, ", "))), subject)
}

// hookAction is the value of MUSTER_ACTION for a request.
func hookAction(request *apiv1.UpdateJobRequest) string {
	switch request.Change.(type) {
	case *apiv1.UpdateJobRequest_Hold:
		return "release"
	case *apiv1.UpdateJobRequest_Requeue:
		return "requeue"
	case *apiv1.UpdateJobRequest_Restart:
		return "restart"
	case *apiv1.UpdateJobRequest_Top:
		return "top"
	default:
		return "update"
	}
}

// differingFields names the fields in which two messages of one type differ.
func differingFields(a, b protoreflect.Message) []string {
	var names []string
	fields := a.Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); !a.Get(field).Equal(b.Get(field)) {
			names = append(names, string(field.Name()))
		}
	}
	return names
}
