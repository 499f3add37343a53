package slurmimport

import (
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

func (im *importer) convertPrivateData() {
	f := im.takeSetting("PrivateData", "private_jobs")
	kinds := slices.DeleteFunc(value.Names(f.text()), func(kind string) bool { return kind == "none" })
	if len(kinds) == 0 {
		return
	}
	im.cluster.Settings.PrivateJobs = slices.Contains(kinds, "jobs")
	if !slices.Equal(kinds, []string{"jobs"}) {
		im.note(NotCarried, f, "only jobs can be private (private_jobs); every user can list accounts, shares, nodes and reservations")
	}
}
