package admission

import (
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestPMIxNeedsItsFeatureLevel(t *testing.T) {
	spec := &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_RUN}
	spec.TaskOptions = &apiv1.TaskOptions{Mpi: "pmix"}
	for featureLevel, wantReason := range map[uint32]string{level.PMIx - 1: "OPTION_INVALID", level.PMIx: ""} {
		if refusal := checkJobLaunch(spec, false, featureLevel); refusal.GetReason() != wantReason {
			t.Errorf("level %d: %v", featureLevel, refusal)
		}
	}
}

func TestSubmitMountsAreBoundedAndAbsolute(t *testing.T) {
	tooMany := slices.Repeat([]string{"/data"}, bounds.MaxStoragePaths+1)
	if checkSubmitMounts(tooMany) == nil || checkSubmitMounts([]string{"relative"}) == nil {
		t.Error("invalid submit_mounts were accepted")
	}
}
