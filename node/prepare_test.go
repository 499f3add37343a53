package node

import (
	"path/filepath"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestUnknownMPITypesAndResourceLimitsAreTheUsersFault(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	f.begin(filepath.Join(t.TempDir(), "agent"), nil)
	for job, options := range map[uint32]*apiv1.TaskOptions{1: {Mpi: "bogus"}, 2: {Rlimits: []*apiv1.ResourceLimit{{Name: "bogus"}}}} {
		f.batch(job, t.TempDir(), "#!/bin/sh\n", func(d *nodev1.DesiredAttempt) {
			step := d.Steps[0].Step
			step.Id, step.Spec = 0, &apiv1.StepSpec{Args: []string{"true"}, WorkDir: d.Job.Spec.WorkDir, TaskOptions: options}
		})
		var failure *logv1.PrepareFailed
		f.eventually("the prepare failed", func() bool {
			failure = f.failed(job)
			return failure != nil
		})
		if !failure.GetUsersFault() || !strings.Contains(failure.GetSentence(), `"bogus"`) {
			t.Errorf("%v: %v", options, failure)
		}
	}
}
