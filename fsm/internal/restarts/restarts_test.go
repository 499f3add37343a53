package restarts

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestWhatIsKnownOfAScriptGoesWithThatScript(t *testing.T) {
	spec := &apiv1.JobSpec{ScriptBlob: "old", ScriptNamesCheckpoint: new(true)}
	if changed := Changed(spec, nil, &apiv1.RestartRequest{EnvironmentBlob: "new"}); !changed.GetScriptNamesCheckpoint() {
		t.Errorf("with other variables: %v", changed)
	}
	if changed := Changed(spec, &apiv1.RestartRequest{ScriptBlob: "new"}); changed.ScriptNamesCheckpoint != nil {
		t.Errorf("with another script: %v", changed)
	}
}
