package admission

import (
	"cmp"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func checkTimeMin(spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if spec.TimeLimitS == 0 || spec.TimeMinS <= spec.TimeLimitS {
		return nil
	}
	return txn.Refuse("TIME_LIMIT_INVALID", "time_min", "the minimum time limit (%s) exceeds the time limit (%s); lower --time-min or raise --time",
		txn.FormatDuration(spec.TimeMinS), txn.FormatDuration(spec.TimeLimitS))
}

// CheckDeadline refuses a job that could not even end in time if it began as soon as it may.
func CheckDeadline(v *state.View, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if spec.Deadline == nil {
		return nil
	}
	if spec.Deadline.CheckValid() != nil {
		return txn.Refuse("DEADLINE_INVALID", "deadline", "the deadline is not a time")
	}
	least := int64(0)
	if LeastTime(spec) != state.Unlimited {
		least = int64(LeastTime(spec))
	}
	if begin := spec.BeginTime.GetSeconds(); begin > v.Now().GetSeconds() && spec.Deadline.Seconds-max(least, 1) < begin {
		return txn.Refuse("DEADLINE_INVALID", "deadline", "the job can't end before its deadline: it begins no earlier than %s, and the deadline is %s",
			txn.FormatTime(begin), txn.FormatTime(spec.Deadline.Seconds))
	}
	if spec.Deadline.Seconds-least < v.Now().GetSeconds() {
		return txn.Refuse("DEADLINE_INVALID", "deadline", "the job can't end before its deadline: it asks for %s, and there are %d seconds left",
			txn.FormatDuration(LeastTime(spec)), max(0, spec.Deadline.Seconds-v.Now().GetSeconds()))
	}
	return nil
}

// LeastTime returns the shortest time limit that a job accepts; 0 if it leaves the limit to the partition.
func LeastTime(spec *apiv1.JobSpec) uint32 { return cmp.Or(spec.TimeMinS, spec.TimeLimitS) }

// timeLimit returns the limit in force for one asked for, in seconds.
func timeLimit(asked uint32, p *apiv1.Partition) uint32 {
	switch {
	case asked != 0:
		return asked
	case p.DefaultTimeS != 0:
		return p.DefaultTimeS
	case p.MaxTimeS != 0:
		return p.MaxTimeS
	default:
		return state.Unlimited
	}
}

// TimeLimitIn returns a job's time limit in a partition. A job with a minimum gets no less than that, and otherwise no more
// than the partition allows.
func TimeLimitIn(spec *apiv1.JobSpec, p *apiv1.Partition) uint32 {
	limit := timeLimit(spec.TimeLimitS, p)
	if spec.TimeMinS == 0 {
		return limit
	}
	return max(spec.TimeMinS, min(limit, cmp.Or(p.MaxTimeS, state.Unlimited)))
}

// FirstTimeLimit returns the time limit of a new job, given its first partition. Of several partitions it takes the longest limit:
// it is not known where the job starts, and it must not be killed there by the limit of another.
func FirstTimeLimit(v *state.View, spec *apiv1.JobSpec, first *apiv1.Partition) uint32 {
	limit := TimeLimitIn(spec, first)
	if v.Level() >= level.Arrays {
		for _, name := range spec.Partitions {
			limit = max(limit, TimeLimitIn(spec, v.Partition(name)))
		}
	}
	return limitToComponents(v, spec, limit)
}
