package disaster

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/replica"
)

// RaiseAll raises the data directories of a stopped cluster's controllers, if one is below level.Min.
// The newest log is raised, and the other controllers copy its state when they start.
// All keep their old files. It may be interrupted and repeated.
func RaiseAll(dirs []string) (isRaised bool, _ error) {
	if !slices.ContainsFunc(dirs, func(dir string) bool { return replica.CheckLevel(dir) != nil }) {
		return false, nil
	}
	survivors, newest := map[string]*replica.Survivor{}, ""
	for _, dir := range dirs {
		survivor, err := replica.ReadSurvivor(dir)
		if err != nil {
			continue // Raise needs only a majority.
		}
		survivors[dir] = survivor
		if newest == "" || survivor.Last.IsAheadOf(survivors[newest].Last) {
			newest = dir
		}
	}
	if newest == "" {
		return false, fmt.Errorf("no controller's state can be read in %v", dirs)
	}
	raised := survivors[newest]
	delete(survivors, newest)
	others := map[string]replica.LogPosition{}
	for _, survivor := range survivors {
		others[survivor.ID] = survivor.Last
	}
	if _, err := raised.Raise(newest, others); err != nil {
		return false, fmt.Errorf("raise the state in %s to feature level %d: %w", newest, level.Min, err)
	}
	for _, dir := range dirs {
		if dir == newest || replica.MemberID(dir) == "" {
			continue
		}
		if err := replica.SetAside(dir); err != nil {
			return false, err
		}
	}
	return true, nil
}
