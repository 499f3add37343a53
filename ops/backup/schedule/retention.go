package schedule

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/backup/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func sortNewestFirst(archives []store.Archive) {
	slices.SortFunc(archives, func(a, b store.Archive) int { return b.Header.Compare(a.Header) })
}

// selectExpired returns the archives that retention deletes. The intact one, which may be missing from the list, always stays.
// Only days that have a backup count, so an outage or a jump of the clock expires nothing.
func selectExpired(archives []store.Archive, intact store.Archive, schedule *apiv1.BackupSchedule) []store.Archive {
	isIntact := func(archive store.Archive) bool { return archive.Name == intact.Name }
	all := append(slices.DeleteFunc(slices.Clone(archives), isIntact), intact)
	sortNewestFirst(all)
	keptDays := map[string]bool{}
	var expired []store.Archive
	for i, archive := range all {
		day := archive.Header.Time.UTC().Format(time.DateOnly)
		isDaily := !keptDays[day] && len(keptDays) < int(schedule.GetKeepDays())
		if isDaily {
			keptDays[day] = true
		}
		isAmongNewest := i < int(schedule.GetKeep())
		if !isAmongNewest && !isDaily && !isIntact(archive) {
			expired = append(expired, archive)
		}
	}
	return expired
}
