package imagespec

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// Plan describes an unpacked image to the program that makes a container of it.
func Plan(reference, root string, config Config) *supervisorv1.ContainerImage {
	image := &supervisorv1.ContainerImage{Reference: reference, Root: root, Env: config.Env, Entrypoint: config.Entrypoint, WorkDir: config.WorkingDir}
	for _, m := range config.Mounts {
		mount := &apiv1.ContainerMount{Source: m.Source, Target: m.Target}
		if m.Tmpfs {
			mount.Kind, mount.Source = apiv1.ContainerMountKind_CONTAINER_MOUNT_KIND_TMPFS, ""
		}
		if m.ReadOnly {
			mount.Flags = append(mount.Flags, "ro")
		}
		if m.Optional {
			mount.Flags = append(mount.Flags, "nofail")
		}
		image.Mounts = append(image.Mounts, mount)
	}
	return image
}
