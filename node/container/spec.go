package container

import (
	"encoding/json"
	"os"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/muster-hpc/muster/node/run"
)

// specVersion is the oldest version of the OCI runtime specification with every hook of CDI.
const specVersion = "1.0.2"

// runtimeSpec describes the container to the OCI runtime. Its process is Init: the tasks are not the runtime's.
func (s *session) runtimeSpec(root string, mounts []specs.Mount, hooks *specs.Hooks) *specs.Spec {
	order := initOrder{ReadOnly: !s.options.GetWritable(), HasAllIDs: s.needsAllIDs()}
	if !s.options.GetRemapRoot() {
		order.UID, order.GID = os.Getuid(), os.Getgid()
	}
	for _, which := range s.options.GetUnshare() {
		order.CloneFlags |= unsharable[which].cloneFlag
	}
	argument, _ := json.Marshal(order) // Numbers always encode.
	// Init maps ids and changes the root's mount, in the runtime's user namespace.
	needed := []string{"CAP_SETUID", "CAP_SETGID", "CAP_SETFCAP", "CAP_SYS_ADMIN"}
	return &specs.Spec{
		Version: specVersion,
		Root:    &specs.Root{Path: root},
		Process: &specs.Process{
			Args:            []string{programPath, InitCommand, string(argument)},
			Env:             []string{"GOMAXPROCS=1", run.CookieVariable + "=" + os.Getenv(run.CookieVariable)},
			Cwd:             "/",
			Capabilities:    &specs.LinuxCapabilities{Bounding: needed, Permitted: needed, Effective: needed},
			NoNewPrivileges: true,
		},
		Mounts: mounts,
		Hooks:  hooks,
		Linux: &specs.Linux{
			Namespaces:        []specs.LinuxNamespace{{Type: specs.MountNamespace}},
			RootfsPropagation: "rslave", // Automounts of the node appear below the bind mounts.
		},
	}
}
