package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const beforePolicies = level.UpgradedJobs - 1

func (r *rig) finalizeUpgrade() {
	r.must(member, &logv1.AnnounceMember{Member: &apiv1.Member{Id: "c1", SupportedLevel: MaxLevel}})
	r.must(root, &logv1.RaiseLevel{Level: MaxLevel})
}

func TestAJobFromBeforeTheUpgradeOutlastsAWaitOfFiveMinutes(t *testing.T) {
	for name, c := range map[string]struct {
		then          func(*watchedRun)
		doing         activity
		leastS, mostS int64
	}{
		"not finalized":   {func(*watchedRun) {}, idling, 200, 270},
		"finalized":       {(*watchedRun).finalizeUpgrade, idling, 535, 570},
		"with an error":   {(*watchedRun).finalizeUpgrade, activity{showsError: true}, 200, 270},
		"after a restart": {func(w *watchedRun) { w.finalizeUpgrade(); w.restart() }, idling, 535, 570},
		"the owner's limit": {func(w *watchedRun) {
			w.finalizeUpgrade()
			w.changePolicy(alice, &apiv1.PolicyChange{Limits: &apiv1.PolicyLimits{StandstillS: 1200}})
		}, idling, 1195, 1270},
	} {
		w := startWatchedRunAt(t, beforePolicies)
		w.train(100)
		c.then(w)
		w.train(100)
		if endedS := w.play(c.doing, hourS); endedS < c.leastS || endedS > c.mostS {
			t.Errorf("%s: ended after %d s", name, endedS)
		}
	}
}

func TestFinalizingGivesAPolicyOnlyToJobsWithAutoResumeAndKeepsTheSitesLimit(t *testing.T) {
	s := startScript(t, beforePolicies)
	waiting := batchSpec()
	waiting.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true)}
	waitingID, plainID := s.submit(alice, waiting), s.submit(alice, batchSpec())
	s.changeSettings(func(settings *apiv1.Settings) { settings.HangStillS = 100 })
	s.finalizeUpgrade()
	for id, want := range map[uint32]uint32{s.job: 100, waitingID: 100, plainID: 0} {
		stored := s.check().Job(id).Spec.Recovery.GetPolicy()
		if stored.GetLimits().GetStandstillS() != want || (stored == nil) != (want == 0) {
			t.Errorf("job %d has the policy %v, want a standstill of %d s", id, stored, want)
		}
	}
}

func TestAJobFromBeforeTheUpgradeGetsTheResponsesOfANewOne(t *testing.T) {
	for kind, play := range findingCases {
		s, want := startScript(t, beforePolicies, func(spec *apiv1.JobSpec) { spec.Requeue = true }), policy.RowOf(kind).Default
		s.finalizeUpgrade()
		if hasActed := play(s); hasActed != (want == policy.Act) || !slices.Equal(s.responsesTo(kind), []apiv1.Response{want}) {
			t.Errorf("%s: acted: %v; recorded: %v", policy.RowOf(kind).Name, hasActed, s.responsesTo(kind))
		}
	}
}

func TestOnlyARunningJobThatMayUseDeepSpeedIsToldToRestartAfterTheUpgrade(t *testing.T) {
	saveAs := func(format apiv1.CheckpointFormat) func(*scriptRun) {
		return func(s *scriptRun) {
			saved := s.sampled(apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_UNSPECIFIED, 10)
			saved.Format = format
			s.tell(&logv1.CheckpointSeen{Checkpoint: saved})
		}
	}
	for name, c := range map[string]struct {
		before   func(*scriptRun)
		isWarned bool
	}{
		"its saves":   {saveAs(apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DEEPSPEED), true},
		"other saves": {func(s *scriptRun) { s.save("/out", 10) }, false},
		"it waits for a restart": {func(s *scriptRun) {
			saveAs(apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DEEPSPEED)(s)
			s.exitScript(1)
		}, false},
	} {
		s := startScript(t, beforePolicies)
		c.before(s)
		s.finalizeUpgrade()
		namesRemedy := func(w *apiv1.AttemptWarning) bool {
			return strings.HasSuffix(w.Message, fmt.Sprint("muster restart ", s.job))
		}
		if slices.ContainsFunc(s.attempt().Warnings, namesRemedy) != c.isWarned {
			t.Errorf("%s: %v", name, s.attempt().Warnings)
		}
	}
}
