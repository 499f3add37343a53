//go:build integration

package rootless

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/node/run/container/oci"
)

// preparedVariable marks the process that runs the tests under one runtime.
const preparedVariable = "MUSTER_TEST_RUNTIME_PREPARED"

// unifiedCgroups is where a machine with both cgroup versions has version 2.
const unifiedCgroups = "/sys/fs/cgroup/unified"

func runtimeName() string { return filepath.Base(os.Getenv("MUSTER_TEST_RUNTIME")) }

func isSiteRuntime(runtime string) bool {
	return filepath.Base(runtime) != "runc" && !oci.IsCrun(runtime)
}

// quickTests run under Apptainer unless it is chosen by name.
const quickTests = "SiteRuntime|TasksShare|SignalsReach|ProcessManager|MountsHaveTheirFlags|RemappedRoot|SavedFile|SlurmCommands"

// onlyUnder skips a test of something that other runtimes do not have.
func onlyUnder(t *testing.T, runtimes ...string) {
	t.Helper()
	if !slices.Contains(runtimes, runtimeName()) {
		t.Skipf("applies only to %v", runtimes)
	}
}

// addAccount gives the user the account that a site's runtime looks up, in the tests' own mount namespace.
var addAccount = fmt.Sprintf(`add() { copy=$(mktemp); echo $2 | cat $1 - >$copy; chmod 644 $copy; mount --bind $copy $1; rm $copy; }
add /etc/passwd trainer:x:%d:%d::/home/trainer:/bin/sh
add /etc/group trainer:x:%[2]d:
exec "$@"`, uid, gid)

// runUnderEachRuntime executes this program once for each runtime, and returns the exit code.
func runUnderEachRuntime() (code int) {
	apptainer := filepath.Join(cmp.Or(os.Getenv("MUSTER_FRAMEWORKS"), "/opt/muster-frameworks"), "apptainer/bin/apptainer")
	runtimes := []string{"runc", "crun", apptainer}
	chosen := os.Getenv("MUSTER_TEST_RUNTIME")
	if chosen != "" {
		runtimes = []string{chosen}
	}
	for _, runtime := range runtimes {
		args := os.Args
		if _, err := os.Stat(unifiedCgroups); err == nil && oci.IsCrun(runtime) {
			// crun does not support hybrid cgroups, so its tests get a mount namespace that looks like a node with version 2.
			script := "mount --bind " + unifiedCgroups + ` /sys/fs/cgroup && exec "$@"`
			args = append([]string{"unshare", "--mount", "--propagation", "private", "sh", "-c", script, "sh"}, args...)
		}
		if runtime == apptainer && chosen == "" { // The caller's own -test.run comes later, and wins.
			args = slices.Insert(slices.Clone(args), 1, "-test.run="+quickTests)
		}
		if isSiteRuntime(runtime) {
			args = append([]string{"unshare", "--mount", "--propagation", "private", "sh", "-ec", addAccount, "sh"}, args...)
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
