package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestTheFollowedFileIsRecordedOnlyWithItsChange(t *testing.T) {
	applying := func(digest string) *logv1.Configure {
		return &logv1.Configure{Configuration: configurationWith(), FollowedFile: &apiv1.FollowedFile{Digest: digest}}
	}
	old := nodeRig{newRig(t)}
	old.bootAt(level.FollowedFiles - 1)
	old.wantRefusal(old.do(root, applying("first")), "LEVEL_TOO_LOW")

	r := nodeRig{newRig(t)}
	r.bootAt(level.FollowedFiles)
	r.must(root, applying("first"))
	concurrent := applying("second")
	concurrent.Expected = r.check().ConfigurationRevision()
	r.must(root, &logv1.Configure{Configuration: configurationWith()})
	r.wantRefusal(r.do(root, concurrent), "CONFIGURATION_CHANGED")
	if history := clusterconfig.ConfigurationHistory(r.check()); history.FollowedFile.GetDigest() != "first" || len(history.Changes) != 2 {
		t.Errorf("want two changes and the first file; the history is %v", history)
	}
}
