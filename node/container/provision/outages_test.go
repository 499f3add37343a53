package provision

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/proto/imageref"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

var someDigest = "sha256:" + strings.Repeat("a", 64)

func TestOnlyAnImageThatHasWorkedIsWaitedFor(t *testing.T) {
	const tag = "registry.example.com#team/train:v1"
	outage := imagespec.Failure{Cause: imagespec.CauseUnreachable, Temporary: true}
	unknownHost := imagespec.Failure{Cause: imagespec.CauseUnreachable}
	for name, c := range map[string]struct {
		image    string
		isPinned bool
		restarts uint32
		failure  imagespec.Failure
		waits    bool
	}{
		"a first use in an outage":      {tag, false, 0, outage, false},
		"a later step in an outage":     {tag, true, 0, outage, true},
		"a later step without DNS":      {tag, true, 0, unknownHost, true},
		"a misspelt host with a digest": {tag + "@" + someDigest, true, 0, unknownHost, false},
		"a full cache at a first start": {tag, true, 0, imagespec.Failure{Cause: imagespec.CauseCacheFull}, false},
		"a full cache at a restart":     {tag, true, 1, imagespec.Failure{Cause: imagespec.CauseCacheFull}, true},
		"a missing mount at a restart":  {"/a.sqsh", true, 1, imagespec.Failure{Cause: imagespec.CauseNotFound}, true},
		"a changed file at a restart":   {"/a.sqsh", true, 1, imagespec.Failure{Cause: imagespec.CauseChanged}, false},
		"a wrong name after a restart":  {tag, false, 1, imagespec.Failure{Cause: imagespec.CauseNotFound}, false},
	} {
		reference, err := imageref.Parse(c.image)
		if err != nil {
			t.Fatal(err)
		}
		status := &apiv1.JobStatus{Restarts: c.restarts}
		if c.isPinned {
			status.Images = []*apiv1.PinnedImage{{Image: reference.String(), Digest: someDigest}}
		}
		order := &nodev1.DesiredAttempt{Job: &apiv1.Job{Status: status}, Want: nodev1.WorkState_WORK_STATE_RUNNING}
		if got := shouldWaitForImage(order, reference, &c.failure); got != c.waits {
			t.Errorf("%s: waits = %v", name, got)
		}
	}
}
