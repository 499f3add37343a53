package jobchange

import (
	"reflect"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAControllerRecordsWhetherAScriptNamesACheckpoint(t *testing.T) {
	s := state.New()
	expect := func(what string, got, want *bool) {
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: wrong answer %v", what, got != nil && *got)
		}
	}
	for text, want := range map[string]bool{"train": false, "train $MUSTER_CHECKPOINT_PATH": true, "train $MUSTER_CHECKPOINT_STEP": true} {
		script := blobOf([]byte(text))
		sent := []*logv1.BlobContent{script, blobOf([]byte("MUSTER_CHECKPOINT_PATH=/of/the/submitting/job"))}
		s.SetLevel(level.Verdicts)
		expect(text+", sent", findCheckpointVariable(&s.View, script.Sha256, sent), &want)
		expect(text+", unknown", findCheckpointVariable(&s.View, script.Sha256, nil), nil)
		s.PutBlob(state.BlobKey{SHA256: script.Sha256}, &logv1.BlobRecord{Sha256: script.Sha256, Data: script.Data})
		expect(text+", stored", findCheckpointVariable(&s.View, script.Sha256, nil), &want)
		s.SetLevel(level.Verdicts - 1)
		expect(text+", below the level", findCheckpointVariable(&s.View, script.Sha256, sent), nil)
	}
}
