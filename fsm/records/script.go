package records

import (
	"bytes"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// NamesCheckpoint reports whether a job's script uses a variable that names a checkpoint. If no controller has recorded that, as below
// level.Verdicts, it searches the script for a word.
func NamesCheckpoint(v *state.View, spec *apiv1.JobSpec, word string) bool {
	if spec.ScriptNamesCheckpoint != nil {
		return *spec.ScriptNamesCheckpoint
	}
	return bytes.Contains(v.Blob(spec.ScriptBlob).GetData(), []byte(word))
}
