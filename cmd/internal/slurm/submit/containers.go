package submit

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/proto/containerspec"
	"github.com/muster-hpc/muster/proto/imageref"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// imageGroup has the options that choose between an image and none.
const imageGroup = "image"

// containerRows are the options of Pyxis, and --no-container. A step inherits them from its job in the controllers, not by variables.
func containerRows() []row {
	rows := []row{
		{name: "container-image", meta: "IMAGE", env: "PYXIS_CONTAINER_IMAGE", group: imageGroup, example: "registry.example.com#team/train:v1",
			help: "run in this image: [USER@][REGISTRY#]IMAGE[:TAG], or the path of a .sqsh or .sif file or a directory", set: setContainerImage},
		{name: "container-mounts", meta: "LIST", repeats: true, env: "PYXIS_CONTAINER_MOUNTS", example: "/data:/data:ro",
			help: "mount paths of the node in the container: SRC[:DST[:FLAGS]],...", set: setContainerMounts},
		{name: "container-workdir", meta: "DIR", env: "PYXIS_CONTAINER_WORKDIR", example: "/workspace",
			help: "working directory in the container (default: the image's)", set: setContainerWorkDir},
		{name: "container-name", meta: "NAME", env: "PYXIS_CONTAINER_NAME", example: "train",
			help: "keep the container on its node for later steps: NAME[:auto|create|exec|no_exec]", set: setContainerName},
		{name: "container-save", meta: "FILE", env: "PYXIS_CONTAINER_SAVE", example: "train.sqsh",
			help: "save the container to a squashfs file when its tasks have ended", set: setContainerSave},
		{name: "container-env", meta: "NAMES", repeats: true, env: "PYXIS_CONTAINER_ENV", example: "PATH,HF_HOME",
			help: "variables whose values in the job override the image's", set: setContainerEnv},
		{name: "container-unshare", meta: "LIST", repeats: true, env: "PYXIS_CONTAINER_UNSHARE", example: "ipc,uts",
			help: "give the container its own namespaces: net, ipc, uts", set: setContainerUnshare},
		containerSwitch("container-mount-home", "PYXIS_CONTAINER_MOUNT_HOME", "mount the home directory in the container",
			func(c *apiv1.Container, on *bool) { c.MountHome = on }),
		{name: "no-container-mount-home", aliasOf: "container-mount-home", implied: "no", help: "do not mount the home directory"},
		containerSwitch("container-remap-root", "PYXIS_CONTAINER_REMAP_ROOT", "appear as root in the container, without further privileges",
			func(c *apiv1.Container, on *bool) { c.RemapRoot = on }),
		{name: "no-container-remap-root", aliasOf: "container-remap-root", implied: "no", help: "keep the user's id in the container"},
		containerSwitch("container-entrypoint", "PYXIS_CONTAINER_ENTRYPOINT", "run the image's entrypoint before the tasks",
			func(c *apiv1.Container, on *bool) { c.Entrypoint = on }),
		{name: "no-container-entrypoint", aliasOf: "container-entrypoint", implied: "no", help: "do not run the image's entrypoint"},
		containerSwitch("container-entrypoint-log", "PYXIS_CONTAINER_ENTRYPOINT_LOG", "print the output of the entrypoint",
			func(c *apiv1.Container, on *bool) { c.EntrypointLog = on }),
		containerSwitch("container-writable", "PYXIS_CONTAINER_WRITABLE", "make the container's file system writable",
			func(c *apiv1.Container, on *bool) { c.Writable = on }),
		{name: "container-readonly", aliasOf: "container-writable", implied: "no", env: "PYXIS_CONTAINER_READONLY", off: "yes",
			help: "make the container's file system read-only"},
		{name: "no-container", group: imageGroup, extension: true, help: "run on the node itself, not in the image of the job or partition",
			set: setNoContainer},
	}
	for i := range rows {
		rows[i].commands, rows[i].scope = allCommands, sizing
		if rows[i].name == "container-image" {
			rows[i].help = "[pyxis] " + rows[i].help // SkyPilot looks for this tag.
		}
	}
	fromFile := row{name: "environment", meta: "FILE|NAME", commands: slurmCommands, scope: sizing, set: setEnvironmentFile, example: "./train.toml",
		help: "take the image, mounts, working directory and variables from a TOML file; NAME is ~/.edf/NAME.toml"}
	return append([]row{fromFile}, rows...)
}

func containerSwitch(name, variable, help string, assign func(c *apiv1.Container, on *bool)) row {
	set := func(a argument) error {
		assign(a.job.container(), new(a.text != "no"))
		return nil
	}
	return row{name: name, implied: "yes", env: variable, off: "no", help: help, set: set, muster: variant{off: "no"}}
}

// container returns the job's container options, which exist from the first one on.
func (j *job) container() *apiv1.Container {
	j.TaskOptions.Container = cmp.Or(j.TaskOptions.Container, &apiv1.Container{})
	return j.TaskOptions.Container
}

// isEmptyVariable reports whether the option comes from a variable that is set to nothing.
func (a argument) isEmptyVariable() bool {
	v, _ := a.job.options.Get(a.name)
	return !v.Given
}

// items returns the comma-separated items of all repetitions of an option.
func (a argument) items() []string {
	all := strings.Join(a.job.options.All(a.name), ",")
	return strings.FieldsFunc(all, func(r rune) bool { return r == ',' || r == ' ' })
}

func setContainerImage(a argument) error {
	if a.isEmptyVariable() {
		return nil
	}
	image, err := a.job.parseImage(a.text)
	if err != nil {
		return refused("--container-image: %v", err)
	}
	a.job.container().Image = image
	return nil
}

func (j *job) parseImage(text string) (string, error) {
	reference, err := imageref.Parse(text)
	if err != nil {
		return "", err
	}
	if strings.HasPrefix(reference.Path, ".") {
		reference.Path = path.Join(j.caller.Dir, reference.Path)
	}
	return reference.String(), nil
}

func setContainerMounts(a argument) error {
	mounts, err := containerspec.ParseMounts(strings.Join(a.job.options.All(a.name), ","), a.job.caller.Dir)
	if err != nil {
		return refused("--container-mounts: %v", err)
	}
	if len(mounts) > 0 {
		a.job.container().Mounts = append(a.job.container().Mounts, mounts...)
	}
	return nil
}

func setContainerWorkDir(a argument) error {
	if a.text != "" {
		a.job.container().WorkDir = Absolute("/", a.text)
	}
	return nil
}

func setContainerName(a argument) error {
	if a.isEmptyVariable() {
		return nil
	}
	modes := map[string]apiv1.ContainerNameMode{
		"auto":    apiv1.ContainerNameMode_CONTAINER_NAME_MODE_UNSPECIFIED,
		"create":  apiv1.ContainerNameMode_CONTAINER_NAME_MODE_CREATE,
		"exec":    apiv1.ContainerNameMode_CONTAINER_NAME_MODE_EXEC,
		"no_exec": apiv1.ContainerNameMode_CONTAINER_NAME_MODE_NO_EXEC,
	}
	name, word, _ := strings.Cut(a.text, ":")
	mode, known := modes[cmp.Or(word, "auto")]
	if name == "" || !known {
		return refused("--container-name=%s: write NAME, or NAME:auto, NAME:create, NAME:exec or NAME:no_exec", a.text)
	}
	c := a.job.container()
	c.Name, c.NameMode = name, mode
	return nil
}

func setContainerSave(a argument) error {
	if a.isEmptyVariable() {
		return nil
	}
	if a.text == "" || strings.HasSuffix(a.text, "/") {
		return refused("--container-save=%s: give the name of a file", a.text)
	}
	a.job.container().SavePath = Absolute(a.job.caller.Dir, a.text)
	return nil
}

func setContainerEnv(a argument) error {
	if names := a.items(); len(names) > 0 {
		a.job.container().Env = append(a.job.container().Env, names...)
	}
	return nil
}

func setContainerUnshare(a argument) error {
	namespaces := map[string]apiv1.ContainerNamespace{
		"net": apiv1.ContainerNamespace_CONTAINER_NAMESPACE_NET,
		"ipc": apiv1.ContainerNamespace_CONTAINER_NAMESPACE_IPC,
		"uts": apiv1.ContainerNamespace_CONTAINER_NAMESPACE_UTS,
	}
	for _, word := range a.items() {
		namespace, known := namespaces[word]
		if !known {
			return refused("--container-unshare: %q is not one of net, ipc and uts", word)
		}
		if c := a.job.container(); !slices.Contains(c.Unshare, namespace) {
			c.Unshare = append(c.Unshare, namespace)
		}
	}
	return nil
}

// setNoContainer runs after the other setters, and discards their options: those may come from variables or directives.
func setNoContainer(a argument) error {
	if a.job.container().Image != "" {
		return refused("--no-container and --container-image exclude each other; give one of them")
	}
	a.job.TaskOptions.Container = &apiv1.Container{None: true}
	return nil
}

func checkContainer(j *job) error {
	if err := containerspec.Check(j.TaskOptions.Container); err != nil {
		return refused("%v", err)
	}
	return nil
}

// ComponentContainers returns JobSpec.component_containers for the task options of the components after the first.
func ComponentContainers(further []*apiv1.TaskOptions) []*apiv1.Container {
	hasContainer := func(o *apiv1.TaskOptions) bool { return o.GetContainer() != nil }
	if !slices.ContainsFunc(further, hasContainer) {
		return nil
	}
	containers := make([]*apiv1.Container, len(further))
	for i, options := range further {
		containers[i] = cmp.Or(proto.CloneOf(options.GetContainer()), &apiv1.Container{})
	}
	return containers
}
