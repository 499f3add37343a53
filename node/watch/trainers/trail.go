package trainers

import (
	"cmp"
	"path"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/watch/trainlog"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// trail is a series of signs that one process has left in one place: steps in a log, heartbeats, or saves in a directory.
type trail struct {
	id   uint64
	step uint32
	// candidates are the processes that have written at each of its signs.
	candidates []*process
	signs      int
	// began is the earliest time of its first sign, and lastSign that of its last. shownBy is the latest time of its first.
	began, lastSign, shownBy time.Time
	// save is the path of one of its saves. It is empty for a trail of steps, and stretch is for one of saves.
	save         string
	stretch      trainlog.Stretch
	followsError bool
	// hasRepeated is set once its counter has begun anew, as one within an epoch does.
	hasRepeated bool
	// isOver is set when its step has ended.
	isOver bool
	// reported is its last report; it may be nil.
	reported *apiv1.TrainingProcess
}

// narrow keeps the candidates that are among a sign's writers. If there are none, a buffer has delayed the sign.
func (t *trail) narrow(writers []*process) {
	if common := keep(t.candidates, func(p *process) bool { return slices.Contains(writers, p) }); len(common) > 0 {
		t.candidates = common
	}
}

// findOwner returns the process that has left the trail; nil if there is no candidate.
func (t *trail) findOwner() *process {
	if likely := t.listLikely(); len(likely) > 0 {
		// The signs have stopped with the first exit, so a monitor that has gone on did not leave them.
		return slices.MinFunc(likely, compareEnds)
	}
	return nil
}

func (t *trail) listLikely() []*process {
	likely := t.candidates
	if savers := keep(likely, (*process).hasSaved); len(savers) > 0 && t.save == "" {
		likely = savers
	}
	// A data loader's workers write whenever their parent does. A shell writes only before and after the program that crashes.
	likely = keep(likely, func(p *process) bool {
		return !slices.ContainsFunc(likely, func(other *process) bool {
			return other.isAncestorOf(p) && !other.captures(p) && (!p.hasCrashed() || other.hasWrittenDuring(p))
		})
	})
	return preferUsers(likely, path.Dir(t.save))
}

// compareEnds puts a failure first among processes that have ended together.
func compareEnds(a, b *process) int {
	switch {
	case a.hasExited() != b.hasExited():
		return compareBools(a.hasExited(), b.hasExited())
	case a.end.Sub(b.end).Abs() < tick:
		return compareBools(a.hasFailed(), b.hasFailed())
	}
	return a.end.Compare(b.end)
}

// compareBools puts true first.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// noteTurns finds the processes that have run other trainings before their own, and so are older than it is. A shell that
// turns into its last command is one. w.mu is held.
func (w *Watch) noteTurns() {
	trailsOf := map[*process][]*trail{}
	for _, t := range w.trails {
		owner := t.findOwner()
		trailsOf[owner] = append(trailsOf[owner], t)
	}
	for _, child := range w.all {
		hasTrained := len(trailsOf[child]) > 0
		mayPrecede := func(t *trail) bool { return t.shownBy.Before(child.end) }
		follows := func(t *trail) bool { return t.lastSign.After(child.end) }
		if !child.hasExited() || !hasTrained && !child.hasCrashed() {
			continue
		}
		for p := child.parent; p != nil; p = p.parent {
			trainsAfter := slices.ContainsFunc(trailsOf[p], follows) && !slices.ContainsFunc(trailsOf[p], mayPrecede)
			// A data loader's worker may crash before the first steps of its parent have been read.
			if trainsAfter && child.end.After(p.turn) && (hasTrained || !p.hasWrittenDuring(child)) {
				p.turn = child.end
			}
		}
	}
}

// describe returns nil if the trail proves nothing, or if its end is still to come and the controllers need not know of it. Of
// a process that started before since, only an earlier agent has seen the first steps.
func (t *trail) describe(since time.Time) *apiv1.TrainingProcess {
	record := &apiv1.TrainingProcess{
		Id: t.id, StepId: t.step, StartTime: timestamppb.New(t.began), LastSignTime: timestamppb.New(t.lastSign),
		FollowsError: t.followsError,
	}
	if x := t.stretch.Extent; t.save == "" {
		record.Reached = &apiv1.TrainingEnd{Step: x.Step, TotalSteps: x.Total, LoggedStep: x.Logged, NanLines: uint32(x.NaNLines)}
	} else {
		record.Directory = checkpoint.HashDirectory(t.save)
	}
	owner := t.findOwner()
	if !t.isDue(owner) {
		return nil
	}
	if owner == nil {
		return record
	}
	record.StepId, record.Pid, record.IsTask = owner.step, uint32(owner.PID), owner.parent == nil
	record.StartTime = timestamppb.New(cmp.Or(owner.turn, owner.start))
	if owner.start.After(since) {
		record.FirstStep = t.stretch.First
	}
	if owner.hasExited() {
		record.EndTime = timestamppb.New(owner.end)
	}
	record.Exit = owner.describeExit()
	return record
}

// isDue takes the trail's owner, which may be nil.
func (t *trail) isDue(owner *process) bool {
	switch {
	case t.save != "" || t.reported != nil:
		return true
	case t.step != environ.BatchStep && owner == nil: // The exits of its tasks still count.
		return t.isOver
	case owner == nil || !owner.hasExited() || slices.ContainsFunc(t.candidates, (*process).relays):
		return false
	}
	// Steps that come all at once may be an older log that somebody prints.
	hasLasted := t.signs > 1 && owner.end.Sub(owner.start) > slowPause
	mayBeBuffered := !t.shownBy.Before(owner.end)
	return hasLasted || owner.hasSaved() && (t.signs > 1 || mayBeBuffered) || owner.hasCrashed() || t.step != environ.BatchStep && owner.parent == nil
}

func keep(all []*process, isKept func(*process) bool) []*process {
	return slices.DeleteFunc(slices.Clone(all), func(p *process) bool { return !isKept(p) })
}
