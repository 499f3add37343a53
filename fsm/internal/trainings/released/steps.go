package released

import (
	"cmp"
	"math"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxSteps bounds the work of Apply for a script with thousands of steps. Only an attempt's last steps are compared.
const maxSteps = 256

// step is a step of srun, with the evidence that it has trained.
type step struct {
	*apiv1.Step
	command command
	// environment has NAME=value, each ended by a zero byte. variables is filled from it on demand.
	environment []byte
	variables   map[string]bool
	// from and until are when its tasks ran, in nanoseconds.
	from, until int64
	// savesBeside counts the saves during that time, and saves are those that it is taken to have written.
	savesBeside int
	saves       []*apiv1.Checkpoint
	hasTrained  bool
}

func newStep(v *state.View, a *apiv1.Attempt, record *apiv1.Step) *step {
	s := &step{Step: record, from: math.MaxInt64, until: math.MaxInt64}
	s.command, s.environment = scripts.CommandOf(v.Job(a.JobId), a, record), v.Blob(record.Spec.EnvironmentBlob).GetData()
	if record.StartTime != nil {
		s.from = records.Nanos(record.StartTime)
	}
	if record.EndTime != nil {
		s.until = records.Nanos(record.EndTime)
	}
	if record.EndTime != nil && record.LastExecTime != nil {
		// The end time leaves out the launch, so a program's last save would often come after it.
		s.until = max(s.until, records.Nanos(record.LastExecTime)+int64(record.ElapsedMs+1)*1e6)
	}
	return s
}

// stepsOf returns the steps of an attempt in the order of their creation, without the script.
func stepsOf(v *state.View, a *apiv1.Attempt) []*step {
	all := slices.DeleteFunc(slices.Collect(records.WithoutServices(v, v.AttemptSteps(a.JobId, a.Number))), func(s *apiv1.Step) bool {
		return s.Id == state.BatchStep
	})
	var steps []*step
	for _, record := range all[max(0, len(all)-maxSteps):] {
		steps = append(steps, newStep(v, a, record))
	}
	attributeSaves(steps, scripts.SavesOf(v, a))
	for _, s := range steps {
		isLikelier := func(other *step) bool {
			return other.Progress != nil && other.overlaps(s) && compareAsTrainings(other, s) > 0
		}
		s.hasTrained = len(s.saves) > 0 || s.Progress != nil && !slices.ContainsFunc(steps, isLikelier)
	}
	return steps
}

// attributeSaves gives each save to the likeliest of the steps that ran at its time.
func attributeSaves(steps []*step, saves []*apiv1.Checkpoint) {
	running := make([][]*step, len(saves))
	for i, c := range saves {
		at := scripts.SavedAt(c)
		for _, s := range steps {
			if s.from <= at && at <= s.until {
				running[i] = append(running[i], s)
				s.savesBeside++
			}
		}
	}
	for i, c := range saves {
		if len(running[i]) == 0 {
			continue
		}
		writer := slices.MaxFunc(running[i], func(a, b *step) int {
			byName := cmp.Compare(a.namedPartOf(c), b.namedPartOf(c))
			// A monitor such as TensorBoard names the directory too.
			return cmp.Or(compareByStop(a, b), byName, compareAsTrainings(a, b))
		})
		writer.saves = append(writer.saves, c)
	}
}

// compareAsTrainings is positive if a is more likely the training than b, which ran at the same time. A side step sees
// only a part of the training. A server or monitor sees all of it, but is started before it and stopped after it.
func compareAsTrainings(a, b *step) int {
	return cmp.Or(
		compareByStop(a, b),
		cmp.Compare(a.savesBeside, b.savesBeside), cmp.Compare(a.progressSpan(), b.progressSpan()),
		cmp.Compare(b.until, a.until), cmp.Compare(a.Id, b.Id),
	)
}

func compareByStop(a, b *step) int {
	switch {
	case a.wasStopped() && !b.wasStopped() && b.isNearlyAsLongAs(a):
		return -1
	case b.wasStopped() && !a.wasStopped() && a.isNearlyAsLongAs(b):
		return 1
	}
	return 0
}

// isNearlyAsLongAs tells one of a few trainings beside a monitor from a side step of a training that was cancelled.
func (s *step) isNearlyAsLongAs(other *step) bool {
	const maxTrainingsBesideMonitor = 4
	return s.until-s.from >= (other.until-other.from)/maxTrainingsBesideMonitor
}

func (s *step) progressSpan() int64 {
	return s.Progress.GetLastTime().GetSeconds() - s.Progress.GetFirstTime().GetSeconds()
}

func (s *step) overlaps(other *step) bool { return s.from < other.until && other.from < s.until }

// namedPartOf returns the length of the longest directory above a checkpoint that the step's command names.
func (s *step) namedPartOf(c *apiv1.Checkpoint) (length int) {
	for _, word := range s.command {
		if !path.IsAbs(word) {
			word = path.Join(s.Spec.WorkDir, word)
		}
		dir := path.Clean(word) + "/"
		if strings.HasPrefix(c.Path+"/", dir) && !strings.HasPrefix(s.Spec.WorkDir+"/", dir) {
			length = max(length, len(dir))
		}
	}
	return length
}

func (s *step) hasCompleted() bool { return s.State == apiv1.StepState_STEP_STATE_COMPLETED }

// wasStopped reports whether the step seems to have been ended on purpose, as a script does with its server.
func (s *step) wasStopped() bool {
	return s.State == apiv1.StepState_STEP_STATE_CANCELLED || scripts.HasFailed(s.Step) && !slices.ContainsFunc(s.Exits, scripts.IsOtherError)
}
