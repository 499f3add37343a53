package node

import (
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestTheCauseOfAnEndComesFromTheOrdersCodes(t *testing.T) {
	const drain = " notice{cause:NOTICE_CAUSE_DRAIN}"
	for text, want := range map[string]string{
		"":                               "UNSPECIFIED",
		"feature_level:8":                "OTHER",
		"end_class:FAILURE_CLASS_LAUNCH": "OTHER",
		"end_class:FAILURE_CLASS_CANCELLED" + drain:     "CANCELLED",
		"end_class:FAILURE_CLASS_REQUEUED":              "REQUEUED",
		"end_class:FAILURE_CLASS_TIME_LIMIT":            "TIME_LIMIT",
		"end_class:FAILURE_CLASS_HARDWARE":              "NODE_FAILURE",
		"end_class:FAILURE_CLASS_CONTROL_PLANE":         "NODE_FAILURE",
		"end_class:FAILURE_CLASS_PREEMPTION":            "OTHER",
		"end_class:FAILURE_CLASS_PREEMPTION" + drain:    "DRAIN",
		"steps{step{final_state:STEP_STATE_TIMEOUT}}":   "TIME_LIMIT",
		"steps{step{final_state:STEP_STATE_NODE_FAIL}}": "NODE_FAILURE",
		"steps{step{final_state:STEP_STATE_CANCELLED}}": "UNSPECIFIED",
	} {
		action := Action{Order: &nodev1.DesiredAttempt{}, Sentence: "node n2 has a message of a later release"}
		if err := prototext.Unmarshal([]byte(text), action.Order); err != nil {
			t.Fatal(err)
		}
		if steps := action.Order.Steps; len(steps) > 0 {
			action.StepOrder = steps[0]
		}
		if got := endingOf(action).request().Cause.String(); got != "END_CAUSE_"+want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
