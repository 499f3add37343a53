package recovery

import (
	"fmt"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// vocabulary is how values of an enumeration are written, in the order in which they are listed.
type vocabulary[T comparable] []struct {
	word  string
	value T
}

// value finds a word; underscores and capitals are forgiven.
func (v vocabulary[T]) value(word string) (value T, ok bool) {
	word = strings.ReplaceAll(strings.ToLower(word), "_", "-")
	for _, row := range v {
		if row.word == word {
			return row.value, true
		}
	}
	return value, false
}

// word writes a value; empty if there is no word for it.
func (v vocabulary[T]) word(value T) string {
	for _, row := range v {
		if row.value == value {
			return row.word
		}
	}
	return ""
}

func (v vocabulary[T]) words() string {
	var list []string
	for _, row := range v {
		list = append(list, row.word)
	}
	return strings.Join(list, ", ")
}

// classes are those for which there can be a rule.
var classes = vocabulary[apiv1.FailureClass]{
	{"hardware", apiv1.FailureClass_FAILURE_CLASS_HARDWARE}, {"hang", apiv1.FailureClass_FAILURE_CLASS_HANG},
	{"preemption", apiv1.FailureClass_FAILURE_CLASS_PREEMPTION}, {"user-code", apiv1.FailureClass_FAILURE_CLASS_USER_CODE},
	{"out-of-memory", apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY}, {"time-limit", apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT},
}

var allClasses = append(slices.Clone(classes), vocabulary[apiv1.FailureClass]{
	{"launch", apiv1.FailureClass_FAILURE_CLASS_LAUNCH}, {"cancelled", apiv1.FailureClass_FAILURE_CLASS_CANCELLED},
	{"requeued", apiv1.FailureClass_FAILURE_CLASS_REQUEUED}, {"control-plane", apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE},
}...)

// Class writes a class of failures ("hardware"); empty for none.
func Class(c apiv1.FailureClass) string { return allClasses.word(c) }

// Again says that a job begins again, and why if that is known.
func Again(job uint32, why string) string {
	text := fmt.Sprintf("job %d restarts", job)
	if why != "" {
		text += ": " + why
	}
	return text
}

var actions = vocabulary[apiv1.RecoveryAction]{
	{"in-place", apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE}, {"requeue", apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE},
	{"requeue-front", apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE_FRONT}, {"hold", apiv1.RecoveryAction_RECOVERY_ACTION_HOLD},
	{"fail", apiv1.RecoveryAction_RECOVERY_ACTION_FAIL},
}

// Action writes an action ("in-place"); empty for none.
func Action(a apiv1.RecoveryAction) string { return actions.word(a) }

var responses = vocabulary[apiv1.Response]{{"off", policy.Off}, {"warn", policy.Warn}, {"act", policy.Act}}

// Response writes a response to a finding ("warn").
func Response(r apiv1.Response) string { return responses.word(r) }

var errorKinds = vocabulary[apiv1.ErrorKind]{
	{"node", apiv1.ErrorKind_ERROR_KIND_NODE}, {"service", apiv1.ErrorKind_ERROR_KIND_SERVICE},
	{"script", apiv1.ErrorKind_ERROR_KIND_SCRIPT}, {"unclear", apiv1.ErrorKind_ERROR_KIND_UNCLEAR},
	{"timeout", apiv1.ErrorKind_ERROR_KIND_TIMEOUT}, {"secondary", apiv1.ErrorKind_ERROR_KIND_SECONDARY},
	{"peer", apiv1.ErrorKind_ERROR_KIND_PEER}, {"ignore", apiv1.ErrorKind_ERROR_KIND_IGNORE},
}

// ErrorKind writes what an error points to ("node").
func ErrorKind(k apiv1.ErrorKind) string { return errorKinds.word(k) }

// formats are those that can be expected; DECLARED is what the training code says itself.
var formats = vocabulary[apiv1.CheckpointFormat]{
	{"torch-dcp", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_DCP}, {"torchtitan", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCHTITAN},
	{"megatron", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_MEGATRON}, {"deepspeed", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DEEPSPEED},
	{"hf-trainer", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_HF_TRAINER}, {"accelerate", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_ACCELERATE},
	{"lightning", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_LIGHTNING}, {"nemo", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_NEMO},
	{"orbax", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_ORBAX}, {"torch-save", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE},
	{"safetensors", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_SAFETENSORS},
}

// ParseFormat reads the name of a layout; the error lists them all.
func ParseFormat(word string) (apiv1.CheckpointFormat, error) {
	format, ok := formats.value(word)
	if !ok {
		return 0, fmt.Errorf("unknown layout %q: use one of %s", word, formats.words())
	}
	return format, nil
}

// Format writes the name of a layout; "declared" is a commit, and "described" the job's own layout.
func Format(f apiv1.CheckpointFormat) string {
	switch f {
	case apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED:
		return "declared"
	case apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED:
		return "described"
	}
	return formats.word(f)
}
