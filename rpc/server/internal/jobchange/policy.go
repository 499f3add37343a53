package jobchange

import (
	"bytes"
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// This file completes policies before they are proposed, so that Apply knows no defaults.

func completePolicy(view *fsm.View, spec *apiv1.JobSpec) error {
	partition := view.DefaultPartition()
	if len(spec.Partitions) > 0 {
		partition = view.Partition(spec.Partitions[0])
	}
	if err := policy.Complete(spec, partition, view.Settings()); err != nil {
		return intake.Malformed("recovery.policy", "%v", err)
	}
	if policy.Applies(spec) && view.Level() >= level.Verdicts {
		spec.Recovery.Trainings = cmp.Or(spec.Recovery.Trainings, apiv1.Trainings_TRAININGS_STAGES)
	}
	return nil
}

// completeRestartPolicy returns a restart with new recovery options with its whole policy, and any other request as it is.
func completeRestartPolicy(view *fsm.View, request *apiv1.UpdateJobRequest) (*apiv1.UpdateJobRequest, error) {
	if request.GetRestart().GetRecovery() == nil {
		return request, nil
	}
	request = proto.CloneOf(request)
	spec := &apiv1.JobSpec{Recovery: request.GetRestart().Recovery}
	if !policy.Applies(spec) {
		spec.Recovery.Policy = nil // The command line sends the job's former options back.
	}
	return request, completePolicy(view, spec)
}

// findCheckpointVariable returns JobSpec.script_names_checkpoint for the script with a hash, which was sent or is stored. It returns
// nil if there is no such script.
func findCheckpointVariable(view *fsm.View, sha string, sent []*logv1.BlobContent) *bool {
	script := view.Blob(sha).GetData()
	for _, blob := range sent {
		if blob.Sha256 == sha {
			script = blob.Data
		}
	}
	if script == nil || view.Level() < level.Verdicts {
		return nil
	}
	return new(bytes.Contains(script, []byte("MUSTER_CHECKPOINT_PATH")) || bytes.Contains(script, []byte("MUSTER_CHECKPOINT_STEP")))
}
