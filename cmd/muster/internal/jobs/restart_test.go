package jobs

import (
	"strings"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestARestartPromisesASaveOnlyIfOneWasSeen(t *testing.T) {
	for answer, want := range map[apiv1.ProtectionCheck_Answer]string{
		apiv1.ProtectionCheck_ANSWER_YES:          "when it has saved",
		apiv1.ProtectionCheck_ANSWER_NO:           "may lose work; the remedy",
		apiv1.ProtectionCheck_ANSWER_NOT_YET_SEEN: "when it exits",
	} {
		check := &apiv1.ProtectionCheck{Question: apiv1.ProtectionCheck_QUESTION_NOTICE, Answer: answer, Remedy: "the remedy"}
		if got := describeWait(&apiv1.Protection{Checks: []*apiv1.ProtectionCheck{check}}, time.Minute); !strings.Contains(got, want) {
			t.Errorf("%v: %q lacks %q", answer, got, want)
		}
	}
}
