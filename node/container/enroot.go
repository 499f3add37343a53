package container

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// enroot builds a container with `enroot start`, and so with the site's hooks, mounts.d and environ.d.
type enroot struct {
	*session
	image *supervisorv1.ContainerImage
}

// enrootScript is the configuration script. It skips the image's entrypoint, which runs later if it is wanted.
const enrootScript = `mounts() { cat "$MUSTER_FSTAB"; }
rc() { exec "$@"; }
`

var fstabEscaper = strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`)

func (e enroot) planMounts() (mountList, error) {
	var list mountList
	e.addCompileCache(&list, e.image)
	err := e.addJobMounts(&list, nil) // enroot reads the image's fstab itself.
	return list, err
}

// prepareRoot creates root's home, without which enroot's login fails in a remapped container.
func (enroot) prepareRoot(root string, _ mountList) error { return makeMountPoint(root, rootHome, "/") }

func (e enroot) command(root string, mounts mountList) (args, env []string, err error) {
	script, fstab := filepath.Join(e.dir, "enroot.sh"), filepath.Join(e.dir, "fstab")
	err = errors.Join(
		os.WriteFile(script, []byte(enrootScript), 0o600),
		os.WriteFile(fstab, []byte(e.formatFstab(mounts)), 0o600),
	)
	// The site's own directories are often made by a prolog of Slurm, and named after its job.
	scratch := filepath.Join(e.dir, "enroot")
	env = []string{
		"MUSTER_FSTAB=" + fstab, "ENROOT_UNSHARE_PID=n",
		"ENROOT_DATA_PATH=" + filepath.Dir(root), "ENROOT_RUNTIME_PATH=" + scratch, "ENROOT_CACHE_PATH=" + scratch,
	}
	if e.options != nil {
		env = appendSetting(env, "ENROOT_ROOTFS_WRITABLE", e.options.Writable)
		env = appendSetting(env, "ENROOT_REMAP_ROOT", e.options.RemapRoot)
		env = appendSetting(env, "ENROOT_MOUNT_HOME", e.options.MountHome)
	}
	args = append([]string{e.plan.GetRuntime(), "start", "--conf", script}, e.unshareFlags()...)
	return append(args, filepath.Base(root)), env, err
}

// appendSetting leaves an option that was not given to enroot's configuration.
func appendSetting(env []string, name string, value *bool) []string {
	if value == nil {
		return env
	}
	return append(env, fmt.Sprintf("%s=%t", name, *value))
}

func (e enroot) formatFstab(mounts mountList) string {
	var text strings.Builder
	for _, m := range e.options.GetMounts() {
		if m.GetKind() == apiv1.ContainerMountKind_CONTAINER_MOUNT_KIND_UMOUNT || slices.Contains(m.GetFlags(), "x-detach") {
			fmt.Fprintf(&text, "none %s none x-detach,nofail,silent\n", fstabEscaper.Replace(m.GetTarget()))
		}
	}
	for _, m := range mounts {
		kind := "none x-create=auto"
		if m.Type == "tmpfs" {
			kind = "tmpfs x-create=dir"
		}
		source, target := fstabEscaper.Replace(m.Source), fstabEscaper.Replace(m.Destination)
		fmt.Fprintf(&text, "%s %s %s,%s\n", source, target, kind, strings.Join(plainFlags(m.Options), ","))
	}
	return text.String()
}

// containerEnv leaves out what the hooks have only copied from the first task.
func (e enroot) containerEnv(reported []string) []string {
	env := e.imageEnv(e.image)
	return append(env, changedVariables(e.environment(env, ""), reported)...)
}
