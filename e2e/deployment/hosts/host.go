package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// commandTimeout ends a command that hangs. It is far above what any command takes on a busy machine.
const commandTimeout = 5 * time.Minute

// Host is one machine of a site.
type Host struct {
	Name string
	// Address is the host's IP address. In a namespace, a change takes effect at the next Boot.
	Address string
	Layout  hostlayout.Layout
	// Bin has the host's programs. A change upgrades the host: it applies to the next command.
	Bin string
	// Env has further variables for the host's commands.
	Env []string

	site *Site
	// machine holds the host's namespaces; nil on loopback, and while the host is off.
	machine *namespaces
}

// scratchDir holds the harness's own files, which are no part of the host's.
func (h *Host) scratchDir() string { return filepath.Join(h.site.Dir, "scratch", h.Name) }

// Run runs a line of bash as the test's user, in the site's shared directory.
func (h *Host) Run(line string) cluster.Outcome { return h.RunAs("", line) }

// RunAs is Run for a user of the host. Only hosts in namespaces have users; on loopback, the test's user stands for all.
func (h *Host) RunAs(user, line string) cluster.Outcome {
	h.site.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var stdout, stderr strings.Builder
	command := h.Command(ctx, user, line)
	command.Stdout, command.Stderr = &stdout, &stderr
	began := time.Now()
	err := command.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) && !errors.Is(err, exec.ErrWaitDelay) {
		h.site.t.Fatalf("%s# %s: %v", h.Name, line, err)
	}
	h.site.rememberTokens(stdout.String())
	return cluster.Outcome{Code: command.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String(), Took: time.Since(began)}
}

// Must is Run for a command that must succeed. It returns stdout without surrounding white space.
func (h *Host) Must(line string) string {
	h.site.t.Helper()
	return h.MustAs("", line)
}

// MustAs is Must for a user of the host.
func (h *Host) MustAs(user, line string) string {
	h.site.t.Helper()
	outcome := h.RunAs(user, line)
	if outcome.Code != 0 {
		h.site.t.Fatalf("%s@%s$ %s: exit %d\n%s%s", cmp.Or(user, "root"), h.Name, line, outcome.Code, outcome.Stdout, outcome.Stderr)
	}
	return strings.TrimSpace(outcome.Stdout)
}

// Command returns the process that RunAs would run, for a test that starts it itself.
func (h *Host) Command(ctx context.Context, user, line string) *exec.Cmd {
	h.site.t.Helper()
	args := []string{"bash", "--norc", "--noprofile", "-c", line}
	path := []string{h.Bin, filepath.Join(h.Bin, "slurm"), filepath.Join(h.Bin, "../lib/muster/slurm"), os.Getenv("PATH")}
	if h.site.network == nil {
		path = slices.Insert(path, 0, h.writeLoopbackWrapper())
	} else {
		args = append(h.enterCommand(user), args...)
	}
	command := exec.CommandContext(ctx, args[0], args[1:]...)
	command.Dir = h.site.Shared
	command.WaitDelay = time.Second // a process in the background may hold the output open
	command.Env = slices.Concat([]string{
		"PATH=" + strings.Join(path, ":"), "HOME=" + h.site.Shared, "LC_ALL=C", "TZ=UTC", hostlayout.RootVariable + "=" + h.Layout.Root,
	}, h.site.Env, h.Env)
	return command
}

// loopbackWrapper stands in for the host name and the network that a host on loopback lacks. Flags of the test come later, and win.
const loopbackWrapper = `#!/bin/sh
muster='%s' flags='--name %s --address %s --agent-option cgroups=off'
case "$1 $2" in
"init "* | "join "*) verb=$1; shift; exec "$muster" $verb $flags "$@" ;;
"backup restore") shift 2; exec "$muster" backup restore $flags "$@" ;;
esac
exec "$muster" "$@"
`

// writeLoopbackWrapper returns the directory of the script.
func (h *Host) writeLoopbackWrapper() string {
	script := fmt.Sprintf(loopbackWrapper, filepath.Join(h.Bin, "muster"), h.Name, h.Address)
	path := filepath.Join(h.scratchDir(), "muster")
	if current, _ := os.ReadFile(path); string(current) != script {
		must(h.site.t, atomicfile.Write(path, []byte(script), 0o755))
	}
	return h.scratchDir()
}

// Boot turns on a host that was killed. It starts no daemon: `muster host start` does.
func (h *Host) Boot() {
	h.site.t.Helper()
	if h.site.network != nil && h.machine == nil {
		h.machine = h.site.network.boot(h)
	}
}

// Kill cuts the host's power: all of its processes die at once, jobs included.
func (h *Host) Kill() {
	h.site.t.Helper()
	if h.site.network == nil {
		killProcessesOf(h.site.t, h.Layout.Root)
		return
	}
	if h.machine != nil {
		h.machine.kill()
		h.machine = nil
	}
}

// Wipe is Kill, then the loss of all of the host's files, then Boot.
func (h *Host) Wipe() {
	h.site.t.Helper()
	h.Kill()
	must(h.site.t, os.RemoveAll(h.Layout.Root))
	makeDir(h.site.t, h.Layout.Root, 0o755)
	h.Boot()
}
