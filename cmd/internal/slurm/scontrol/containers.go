package scontrol

import (
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/containerspec"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// jobContainerLines has a line for each image of a job, and one for its mounts. A job without a container has none.
func jobContainerLines(job *apiv1.Job) []string {
	var lines []string
	for _, pin := range containerspec.Images(job) {
		lines = append(lines, "   ContainerImage="+pin.Image+" ContainerDigest="+value.Null(pin.Digest))
	}
	if mounts := job.GetSpec().GetTaskOptions().GetContainer().GetMounts(); len(mounts) > 0 {
		lines = append(lines, "   ContainerMounts="+containerspec.FormatMounts(mounts))
	}
	return lines
}

func partitionContainerLines(p *apiv1.Partition) []string {
	if p.GetContainerImage() == "" {
		return nil
	}
	return []string{"   ContainerImage=" + containerspec.ImageOfVersion(p, p.EnvironmentVersion) + " ContainerMounts=" + value.Null(p.GetContainerMounts())}
}
