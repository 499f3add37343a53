package jobchange

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// askHookAboutChange shows the submit hook a job as it would be after a change. An update cannot carry the hook's edits, so it is
// refused if the hook edits a field that the update sets, or a field that the hook leaves alone in the unchanged job.
func (s *Service) askHookAboutChange(ctx context.Context, change fsm.JobChange, after *apiv1.JobSpec) *apiv1.ErrorDetail {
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
