//go:build integration

package rootless

import (
	"fmt"
	"os"
	"os/exec"

	"github.com/muster-hpc/muster/node/run/container/oci"
)

// preparedVariable marks the process that runs the tests under one runtime.
const preparedVariable = "MUSTER_TEST_RUNTIME_PREPARED"

// unifiedCgroups is where a machine with both cgroup versions has version 2.
const unifiedCgroups = "/sys/fs/cgroup/unified"

// runUnderEachRuntime executes this program once for each runtime, and returns the exit code.
func runUnderEachRuntime() (code int) {
	runtimes := []string{"runc", "crun"}
	if chosen := os.Getenv("MUSTER_TEST_RUNTIME"); chosen != "" {
		runtimes = []string{chosen}
	}
	for _, runtime := range runtimes {
		args := os.Args
		if _, err := os.Stat(unifiedCgroups); err == nil && oci.IsCrun(runtime) {
			// crun does not support hybrid cgroups, so its tests get a mount namespace that looks like a node with version 2.
			script := "mount --bind " + unifiedCgroups + ` /sys/fs/cgroup && exec "$@"`
			args = append([]string{"unshare", "--mount", "--propagation", "private", "sh", "-c", script, "sh"}, args...)
		}
		fmt.Println("runtime:", runtime)
		tests := exec.Command(args[0], args[1:]...)
		tests.Env = append(os.Environ(), "MUSTER_TEST_RUNTIME="+runtime, preparedVariable+"=1")
		tests.Stdout, tests.Stderr = os.Stdout, os.Stderr
		if err := tests.Run(); err != nil {
			fmt.Printf("the tests under %s failed: %v\n", runtime, err)
			code = 1
		}
	}
	return code
}
