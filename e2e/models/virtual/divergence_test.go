package virtual

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has days on which trainings diverge in silence and go on saving, and the check of guarantee G9.

// A diverging job's work directory says what shows that its checkpoints are sound.
const (
	byWeights = "/weights"
	// byEarlyWeights: the samples after the divergence are inconclusive.
	byEarlyWeights = "/early-weights"
	byLoss         = "/loss"

	// divergesAt is the step at which a first attempt diverges.
	divergesAt = 2400
)

// soundness is the truth about a file, and what was reported of it.
type soundness struct {
	evidence    string
	hasDiverged bool
	weights     apiv1.CheckpointWeights
	// hasLaterLoss: a finite loss of a later step is in its node's journal, ahead of every later save.
	hasLaterLoss bool
}

func divergenceDay(seed uint64, b bugs) *sim {
	s := newSim(seed, b)
	s.dusk, s.users = 8*time.Hour, s.users[:1]
	s.again(fault{15 * time.Minute, s.users[0].submitDiverging})
	return s
}

func TestRetentionKeepsTheNewestSoundCheckpoint(t *testing.T) {
	first, n := seeds(t, 4, 500)
	diverged, removed := map[string]int{}, map[string]int{}
	for seed := first; seed < first+n; seed++ {
		s := divergenceDay(seed, bugs{})
		s.verbose = n == 1
		if err := s.run(); err != nil {
			t.Fatalf("seed %d, after %v: %v", seed, s.now, err)
		}
		for _, files := range s.files {
			for _, f := range files {
				if f.gone && f.hasDiverged {
					diverged[f.evidence]++
				} else if f.gone {
					removed[f.evidence]++
				}
			}
		}
	}
	t.Logf("%d seeds: retention removed %v sound and %v diverged checkpoints", n, removed, diverged)
	for _, evidence := range []string{byWeights, byEarlyWeights, byLoss} {
		if n > 3 && min(removed[evidence], diverged[evidence]) < int(n) {
			t.Error("that is too little to mean anything")
		}
	}
}

func (u *user) submitDiverging() {
	s := u.s
	s.names++
	spec := &apiv1.JobSpec{
		Name: fmt.Sprint("job-", s.names), Comment: s.bugs.comment, Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"train"},
		WorkDir: []string{byWeights, byEarlyWeights, byLoss}[s.rng.IntN(3)], Requeue: true, AutomaticRecovery: true,
		Resources:  &apiv1.ResourceRequest{NodesMin: 2, GpusPerNode: gpus},
		Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/scratch/%j"}, Keep: 1 + s.rng.Uint32N(2)},
	}
	u.send(&logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}}, &plan{duration: s.between(time.Hour, 2*time.Hour)})
}

// weigh decides whether a save has diverged, and reports the loss of its step. Like Megatron's, that is missing after a divergence.
func (p *supervisor) weigh(f *file) {
	s, evidence := p.m.s, p.step.order.Job.Spec.WorkDir
	if !slices.Contains([]string{byWeights, byEarlyWeights, byLoss}, evidence) {
		return
	}
	isSpoiled := slices.ContainsFunc(s.files[p.job], func(from *file) bool { return from.step == p.trained && from.hasDiverged })
	f.soundness = soundness{evidence: evidence, hasDiverged: isSpoiled || p.fence.Attempt == 1 && f.step >= divergesAt}
	f.modified = timestamppb.New(s.wall())
	switch {
	case evidence == byLoss:
		p.reportLoss(f)
	case !f.hasDiverged:
		f.weights = apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE
	case evidence == byWeights:
		f.weights = apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN
	}
}

func (p *supervisor) reportLoss(saved *file) {
	if !p.m.up {
		return
	}
	progress := &logv1.Progressed{Step: saved.step, LossMicros: new(int64(2e6))}
	if !saved.hasDiverged {
		progress.FiniteLoss = &apiv1.FiniteLoss{Step: saved.step, Time: saved.modified}
		for _, f := range p.m.s.files[p.job] {
			f.hasLaterLoss = f.hasLaterLoss || f.attempt == saved.attempt && f.step < saved.step && f.whole
		}
	}
	p.m.append(&logv1.TaskReport{JobId: p.job, Fence: p.fence, Event: &logv1.TaskReport_Progressed{Progressed: progress}})
}

// checkRemoval checks that for each checkpoint that was known to be sound, it or a newer sound one is left (G9). The losses of an earlier
// attempt do not count, because they may have been lost with its node.
func (s *sim) checkRemoval(a *attempt, removed *file) {
	for _, f := range s.files[a.job] {
		isKnownSound := f.weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE || f.hasLaterLoss && f.attempt == a.fence.Attempt
		standsIn := func(left *file) bool {
			return left != removed && !left.gone && left.step >= f.step && left.evidence != "" && !left.hasDiverged
		}
		if isKnownSound && !slices.ContainsFunc(s.files[a.job], standsIn) {
			s.fail("G9: retention removes step %d of job %d, and leaves no sound checkpoint from step %d on", removed.step, a.job, f.step)
		}
	}
}
