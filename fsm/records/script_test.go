package records

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAScriptIsReadOnlyIfNoControllerHasRecordedTheAnswer(t *testing.T) {
	s := state.New()
	s.PutBlob(state.BlobKey{SHA256: "a"}, &logv1.BlobRecord{Sha256: "a", Data: []byte("train $WORD")})
	names := func(recorded *bool, word string) bool {
		return NamesCheckpoint(&s.View, &apiv1.JobSpec{ScriptBlob: "a", ScriptNamesCheckpoint: recorded}, word)
	}
	if !names(nil, "WORD") || names(nil, "OTHER") {
		t.Error("without a record, the text does not decide")
	}
	if names(new(false), "WORD") || !names(new(true), "OTHER") {
		t.Error("the text overrules the record")
	}
}
