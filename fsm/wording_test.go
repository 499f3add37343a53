package fsm

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestRefusalsUseStandardTermsOnceTextIsNotHashed(t *testing.T) {
	for featureLevel, want := range map[uint32]string{
		level.DigestWithoutText - 1: "cannot begin again elsewhere",
		level.DigestWithoutText:     "restart elsewhere",
	} {
		r := newRig(t)
		r.bootAt(featureLevel)
		r.join("n1", 8, 0)
		spec := runSpec()
		spec.NoKill, spec.AutomaticRecovery, spec.Requeue = true, true, true
		result := r.must(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}})
		if got := result.Submitted[0].Refusal.GetSentence(); !strings.Contains(got, want) {
			t.Errorf("level %d: refused with %q, want %q", featureLevel, got, want)
		}
	}
}
