package schedule

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/mounts"
)

// checkMount fails if the destination directory has lost the mount that it was on. Backups would otherwise fill the bare mount point,
// on the disk whose loss they are meant to survive. A change of the schedule accepts the present mounts.
func (r *round) checkMount() error {
	dir := r.schedule.Destination.Location
	if r.MountFile == "" || r.owner == "" || dir == "" {
		return nil
	}
	location, err := mounts.Locate(dir)
	if err != nil {
		return err
	}
	setting := fmt.Sprintf("%q %d\n", dir, r.view.Backups().GetChangeTime().AsTime().UnixNano())
	stored, _ := os.ReadFile(r.MountFile) // There is none before the first round.
	expected, isKnown := strings.CutPrefix(string(stored), setting)
	present := append([]string{"/"}, location.Mounts()...)
	if isKnown && !slices.Contains(present, expected) {
		return fmt.Errorf("%s is on another file system, because %s is no longer mounted; mount it, or accept the change with "+
			"`muster backup schedule --destination %[1]s`", dir, expected)
	}
	if record := setting + present[len(present)-1]; record != string(stored) {
		if err := atomicfile.Write(r.MountFile, []byte(record), 0o600); err != nil { // A full local disk must not stop backups.
			r.Log.Warn("could not record the mount of the backup directory", "error", err)
		}
	}
	return nil
}
