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
	other := changesOf(&apiv1.RestartRequest{ScriptBlob: "new", ScriptNamesCheckpoint: new(false)})
	if changed := Changed(spec, other); changed.ScriptNamesCheckpoint == nil || *changed.ScriptNamesCheckpoint {
		t.Errorf("with another script: %v", changed)
	}
}
