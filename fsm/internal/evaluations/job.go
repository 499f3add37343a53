package evaluations

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// BuildSpec returns the job for one checkpoint, and stores its environment for the caller of tx.
func BuildSpec(tx txn.Tx, training *apiv1.Job, c *apiv1.Checkpoint) (*apiv1.JobSpec, *apiv1.ErrorDetail) {
	if strings.Contains(c.Path, "\x00") { // The rest of the path would become a variable of its own.
		return nil, txn.Refuse("CHECKPOINT_INVALID", txn.JobSubject(training.Id), "the checkpoint's path has a zero byte")
	}
	spec := proto.CloneOf(training.Spec.Evaluation.Job)
	if c.Step == 0 { // The step is not known.
		spec.Comment = cmp.Or(spec.Comment, fmt.Sprintf("evaluates a checkpoint of job %d", training.Id))
	}
	spec.Comment = cmp.Or(spec.Comment, fmt.Sprintf("evaluates step %d of job %d", c.Step, training.Id))

	environment := fmt.Appendf(nil, "MUSTER_EVALUATE_PATH=%s\x00MUSTER_EVALUATE_STEP=%d\x00MUSTER_EVALUATE_JOB_ID=%d\x00",
		c.Path, c.Step, training.Id)
	for variable := range bytes.SplitAfterSeq(tx.State.Blob(spec.EnvironmentBlob).GetData(), []byte{0}) {
		if !bytes.HasPrefix(variable, []byte("MUSTER_EVALUATE_")) { // Another evaluation may have submitted the training.
			environment = append(environment, variable...)
		}
	}
	spec.EnvironmentBlob = blobs.HashContents(environment)
	return spec, blobs.Store(tx, []*logv1.BlobContent{{Sha256: spec.EnvironmentBlob, Data: environment}})
}
