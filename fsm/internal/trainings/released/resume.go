package released

import (
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxCompared bounds the checkpoints whose writers are compared with a new step.
const maxCompared = 16

// GiveOwnCheckpoint is for a step that is about to be stored. The script passes one checkpoint to all its steps. If
// another training has saved that one, the step gets its own newest instead, or none. It reports whether the step's
// command still names the other's checkpoint.
func GiveOwnCheckpoint(v *state.View, a *apiv1.Attempt, record *apiv1.Step) (namesOthers bool) {
	if a.Resume == nil || a.Resume.Found || record.Spec.Group != nil || record.Id >= maxSteps {
		return false
	}
	job := v.Job(a.JobId)
	if record.Resume = ownResumePoint(v, a, newStep(v, a, record)); record.Resume == nil {
		return false
	}
	for _, part := range append([]*apiv1.StepSpec{record.Spec}, record.Spec.Parts...) {
		part.Args = scripts.WithResumePoint(part.Args, job, a.Resume, record.Resume)
	}
	return slices.ContainsFunc(record.Spec.Args, func(arg string) bool { return strings.Contains(arg, a.Resume.Path) })
}

// ownResumePoint returns nil if the step is to keep the attempt's resume point, and an empty one if it is to have none.
func ownResumePoint(v *state.View, a *apiv1.Attempt, s *step) *apiv1.ResumePoint {
	owner, besideOwner := writerOf(v, a.JobId, a.Resume)
	if owner == nil {
		return nil
	}
	knowsFailedTrials := v.Level() >= level.EarlierTrainings
	// A script goes on after a failed step either with a retry, or with another training.
	finished := slices.DeleteFunc(stepsOf(v, a), func(earlier *step) bool {
		isGivenUp := knowsFailedTrials && state.StepEnded(earlier.State) && !s.retries(earlier, owner)
		return !earlier.hasCompleted() && !isGivenUp
	})
	// claimTo is the step's likeness to a training, unless a step with as good a claim has finished that training.
	claimTo := func(training *step) likeness {
		if claim := s.likenessTo(training); claim >= sameButForNumbers && claim > training.bestLikeness(finished) {
			return claim
		}
		return unlike
	}
	var own *apiv1.ResumePoint
	best := claimTo(owner)
	for _, c := range newestOfOtherSeries(v, a) {
		writer, _ := writerOf(v, a.JobId, checkpoint.Point(c))
		if writer == nil || claimTo(writer) <= best {
			continue
		}
		// One training may save to a new directory in each attempt. It is another one only if both ran in one attempt.
		if writer.bestLikeness(besideOwner) > max(writer.likenessTo(owner), sameProgram) {
			own, best = checkpoint.Point(c), claimTo(writer)
		}
	}
	if own != nil {
		return own
	}
	// A step before the training may need its checkpoint, for example to copy it. For a step after it, it is out of date.
	followsNow := best == unlike && owner.bestLikeness(finished) >= sameButForNumbersAndPlace
	followedBefore := slices.ContainsFunc(besideOwner, func(other *step) bool {
		return owner.hasCompleted() && other.from >= owner.until && s.likenessTo(other) > max(best, sameProgram)
	})
	wasOtherTrial := knowsFailedTrials && slices.ContainsFunc(besideOwner, func(other *step) bool {
		isTrial := (other.hasTrained || scripts.HasFailed(other.Step)) && other.likenessTo(owner) >= sameProgram && !other.overlaps(owner)
		return isTrial && s.likenessTo(other) >= sameCommand && other.isLikelier(owner, s)
	})
	if followsNow || followedBefore || wasOtherTrial {
		return &apiv1.ResumePoint{}
	}
	return nil
}

// retries reports whether a step repeats an earlier one, and has as good a claim to a training of an earlier attempt.
func (s *step) retries(earlier, training *step) bool {
	return s.likenessTo(earlier) >= sameCommand && !earlier.isLikelier(s, training)
}

// writerOf returns the step that has saved a checkpoint, and the other steps of its attempt; nil if that is not known.
func writerOf(v *state.View, job uint32, p *apiv1.ResumePoint) (writer *step, others []*step) {
	a := v.Attempt(job, p.Attempt)
	if p.Attempt == 0 {
		earlierJob := v.Job(job).Spec.Checkpoint.GetFromJobId()
		for _, c := range v.Ledger(earlierJob) {
			if c.Path == p.Path {
				a = v.Attempt(earlierJob, c.Fence.GetAttempt())
			}
		}
	}
	if a == nil {
		return nil, nil
	}
	// The ledger may have a later save at the same path by now.
	save := &apiv1.Checkpoint{Path: p.Path, ModifyTime: p.SaveTime}
	steps := stepsOf(v, a)
	attributeSaves(steps, []*apiv1.Checkpoint{save})
	for _, s := range steps {
		if slices.Contains(s.saves, save) {
			writer = s
		} else {
			others = append(others, s)
		}
	}
	return writer, others
}

// newestOfOtherSeries returns the best checkpoint of each series but the one from which the attempt resumes.
func newestOfOtherSeries(v *state.View, a *apiv1.Attempt) (newest []*apiv1.Checkpoint) {
	resumed := &apiv1.Checkpoint{Path: a.Resume.Path, Step: a.Resume.Step}
	candidates := append(checkpoint.Candidates(v.Ledger(a.JobId), v.Job(a.JobId).Spec.Checkpoint), resumed)
	series := checkpoint.Series(candidates)
	isSeen := map[string]bool{series[len(series)-1]: true}
	for i, c := range candidates {
		if !isSeen[series[i]] && c.Fence.GetAttempt() < a.Number && len(newest) < maxCompared {
			newest = append(newest, c)
			isSeen[series[i]] = true
		}
	}
	return newest
}

// CannotBeToldApart reports whether an attempt's resume arguments may reach the wrong training: one step, or the script
// itself, has saved in one directory and then counted anew in another.
func CannotBeToldApart(v *state.View, a *apiv1.Attempt) bool {
	if len(scripts.ResumeArgs(v.Job(a.JobId), a.Resume)) == 0 {
		return false
	}
	owner, _ := writerOf(v, a.JobId, a.Resume)
	dir := path.Dir(a.Resume.Path)
	return slices.ContainsFunc(newestOfOtherSeries(v, a), func(last *apiv1.Checkpoint) bool {
		isEarlierTraining := func(first *apiv1.Checkpoint) bool {
			return first.Step <= last.Step && scripts.SavedAt(first) > scripts.SavedAt(last)
		}
		first := slices.IndexFunc(v.Ledger(a.JobId), func(c *apiv1.Checkpoint) bool { return path.Dir(c.Path) == dir })
		isElsewhere := last.Fence.GetAttempt() == a.Resume.Attempt && withoutDigits(path.Dir(last.Path)) != withoutDigits(dir)
		if !isElsewhere || last.WeightsOnly || !isEarlierTraining(v.Ledger(a.JobId)[first]) {
			return false
		}
		writer, _ := writerOf(v, a.JobId, checkpoint.Point(last))
		return writer == nil || owner == nil || writer.Id == owner.Id
	})
}
