package repair

import (
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
)

// drainWindowS is the time in which at most Cap nodes are drained.
const drainWindowS = 3600

// Cap is the number of nodes that may be drained automatically within an hour, and that may be in repair at once.
func Cap(v *state.View) int {
	return max(1, v.PoweredNodeCount()*int(v.Settings().HealthDrainPercent)/100)
}

// RecentDrains returns the times of the last hour's automatic drains, in a new list.
func RecentDrains(v *state.View) []*timestamppb.Timestamp {
	return slices.DeleteFunc(slices.Clone(v.HealthDrains()), func(t *timestamppb.Timestamp) bool {
		return !records.Later(t, after(v.Now(), -drainWindowS))
	})
}

// MayDrain reports whether Muster may drain one more node. Drains that have ended do not count. Old ones count only while so many
// nodes look faulty that the check is probably broken: otherwise a node that waits for a part would block every other drain.
func MayDrain(v *state.View) bool {
	hasRoomThisHour := len(RecentDrains(v)) < Cap(v)
	if v.Level() < level.Repairs {
		return hasRoomThisHour
	}
	faulty := v.FaultyNodes()
	if v.Level() >= level.ConfirmedSuspects { // Suspects yield to proven faults.
		faulty.Drained -= faulty.SuspectsDrained
		faulty.Withheld -= faulty.SuspectsWithheld
	}
	isWidespread := faulty.Drained+faulty.Withheld > max(2, v.PoweredNodeCount()/4)
	return faulty.Drained < Cap(v) || hasRoomThisHour && !isWidespread
}

// mayDrainSuspect reports whether the cap has room that no proven fault needs.
func mayDrainSuspect(v *state.View) bool {
	faulty := v.FaultyNodes()
	return faulty.Drained+faulty.Withheld-faulty.SuspectsWithheld < Cap(v)
}

func after(t *timestamppb.Timestamp, seconds int64) *timestamppb.Timestamp {
	return &timestamppb.Timestamp{Seconds: t.Seconds + seconds, Nanos: t.Nanos}
}
