package containerspec

import (
	"cmp"
	"path"
	"slices"
	"strconv"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// IsUsed reports whether tasks with these options run in a container. As in Pyxis, the other options mean nothing without an image
// or a name.
func IsUsed(c *apiv1.Container) bool { return c.GetImage() != "" || c.GetName() != "" }

// OfComponent returns the container options that a job was submitted with for one of its components; nil if it has none.
func OfComponent(spec *apiv1.JobSpec, component uint32) *apiv1.Container {
	if component == 0 {
		return spec.GetTaskOptions().GetContainer()
	}
	if further := spec.GetComponentContainers(); int(component) <= len(further) {
		return further[component-1]
	}
	return nil
}

// Inherit returns a step's options with those of its job in place of each one that the step leaves unset. Either may be nil. The
// result shares lists with its arguments.
func Inherit(step, job *apiv1.Container) *apiv1.Container {
	switch {
	case step == nil:
		return job
	case job == nil, step.None, job.None && IsUsed(step):
		return step
	case job.None:
		return job
	}
	merged := shallowCopy(step)
	merged.Image = cmp.Or(step.Image, job.Image)
	merged.WorkDir = cmp.Or(step.WorkDir, job.WorkDir)
	merged.MountHome = cmp.Or(step.MountHome, job.MountHome)
	merged.RemapRoot = cmp.Or(step.RemapRoot, job.RemapRoot)
	merged.Entrypoint = cmp.Or(step.Entrypoint, job.Entrypoint)
	merged.EntrypointLog = cmp.Or(step.EntrypointLog, job.EntrypointLog)
	merged.Writable = cmp.Or(step.Writable, job.Writable)
	merged.Mounts = firstNotEmpty(step.Mounts, job.Mounts)
	merged.Env = firstNotEmpty(step.Env, job.Env)
	merged.Unshare = firstNotEmpty(step.Unshare, job.Unshare)
	// The job's named container holds the job's image, so it would hide another image of the step.
	if step.Name == "" && merged.Image == job.Image {
		merged.Name, merged.NameMode = job.Name, job.NameMode
		merged.SavePath = cmp.Or(step.SavePath, job.SavePath)
	}
	return merged
}

// ForLaterSteps returns what the steps of a job inherit if the job's own program has already run in the container: that program
// creates the named container, and saves it when it ends.
func ForLaterSteps(job *apiv1.Container) *apiv1.Container {
	if job == nil {
		return nil
	}
	later := shallowCopy(job)
	later.SavePath = ""
	if later.NameMode == apiv1.ContainerNameMode_CONTAINER_NAME_MODE_CREATE {
		later.NameMode = apiv1.ContainerNameMode_CONTAINER_NAME_MODE_UNSPECIFIED
	}
	return later
}

// OfPartition returns a partition's default container; nil if it has none.
func OfPartition(p *apiv1.Partition) (*apiv1.Container, error) {
	mounts, err := ParseMounts(p.GetContainerMounts(), "")
	if err != nil || p.GetContainerImage() == "" {
		return nil, err
	}
	c := &apiv1.Container{Image: ImageOfVersion(p, p.EnvironmentVersion), Mounts: mounts}
	return c, Check(c)
}

// ImageOfVersion returns the image of a version of a partition's environment.
func ImageOfVersion(p *apiv1.Partition, version uint32) string {
	if version == 0 {
		return p.GetContainerImage()
	}
	return path.Join(p.GetEnvironmentDir(), p.GetName(), strconv.FormatUint(uint64(version), 10)+".sqsh")
}

// WithDefault puts tasks that name no image into the partition's, which may be nil. Their script was written without a container in
// mind, so they keep their home directory and their working directory.
func WithDefault(c, partition *apiv1.Container, workDir string) *apiv1.Container {
	if partition == nil || c.GetNone() || c.GetImage() != "" {
		return c
	}
	merged := shallowCopy(c)
	merged.Image = partition.Image
	merged.MountHome = cmp.Or(merged.MountHome, new(true))
	var workDirMount []*apiv1.ContainerMount
	if merged.WorkDir == "" && workDir != "" {
		merged.WorkDir = workDir
		if path.Clean(workDir) != "/" {
			workDirMount = []*apiv1.ContainerMount{{Source: workDir, Target: workDir}}
		}
	}
	// The partition's mounts come later, so that the working directory does not make a read-only one writable.
	merged.Mounts = slices.Concat(workDirMount, partition.Mounts, merged.Mounts)
	return merged
}

func firstNotEmpty[T any](first, second []T) []T {
	if len(first) > 0 {
		return first
	}
	return second
}

func shallowCopy(c *apiv1.Container) *apiv1.Container {
	if c == nil {
		return &apiv1.Container{}
	}
	return &apiv1.Container{
		Image: c.Image, Mounts: c.Mounts, WorkDir: c.WorkDir, Name: c.Name, NameMode: c.NameMode, SavePath: c.SavePath,
		MountHome: c.MountHome, RemapRoot: c.RemapRoot, Entrypoint: c.Entrypoint, EntrypointLog: c.EntrypointLog,
		Writable: c.Writable, Env: c.Env, Unshare: c.Unshare, None: c.None,
	}
}
