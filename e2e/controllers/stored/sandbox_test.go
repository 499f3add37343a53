//go:build integration

package stored

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/e2e/harness/poll"
)

const (
	// dataDir is where a fixture is recorded and unpacked, so that the paths and ports that it has stored stay valid.
	dataDir = "/tmp/data"
	// programsVariable passes the directory of the programs into the sandbox.
	programsVariable = "MUSTER_TEST_PROGRAMS"
	// patience bounds every command and every wait. It is far above what they take on a busy machine.
	patience = 2 * time.Minute
)

// sandbox is a machine of one test's own. All of its processes and files end with the test.
type sandbox struct {
	t *testing.T
}

// inSandbox runs the test once more in new namespaces, and calls body there.
func inSandbox(t *testing.T, programs string, body func(s sandbox)) {
	if inside := os.Getenv(programsVariable); inside != "" {
		s := sandbox{t}
		s.prepare(inside)
		defer s.printLogsOnFailure()
		body(s)
		return
	}
	namespaces := []string{"--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"}
	if out, err := exec.Command("unshare", append(namespaces, "true")...).CombinedOutput(); err != nil {
		t.Skipf("needs root to make namespaces: %v: %s", err, out)
	}
	pattern := "^" + strings.ReplaceAll(t.Name(), "/", "$/^") + "$"
	// The shell stays as process 1, to reap the daemons.
	args := append(namespaces, "bash", "-c", `"$@"; exit`, "init", os.Args[0], "-test.v", "-test.run="+pattern, "-record="+*recordName)
	command := exec.CommandContext(t.Context(), "unshare", args...)
	command.Env = append(os.Environ(), programsVariable+"="+programs)
	out, err := command.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Errorf("in the sandbox: %v\n%s", err, out)
	}
}

// prepare hides the machine's /tmp. The test's working directory may lie there, and stays reachable by relative paths.
func (s sandbox) prepare(programs string) {
	cluster.IP(s.t, "link set lo up")
	fatal.On(s.t, unix.Sethostname([]byte("login")))
	dir, err := os.Open(programs)
	fatal.On(s.t, err)
	defer dir.Close()
	fatal.On(s.t, unix.Mount("tmpfs", "/tmp", "tmpfs", 0, ""))
	fatal.On(s.t, os.Mkdir(dataDir, 0o755))
	fatal.On(s.t, os.Mkdir("/tmp/bin", 0o755))
	fatal.On(s.t, unix.Mount(fmt.Sprintf("/proc/self/fd/%d", dir.Fd()), "/tmp/bin", "", unix.MS_BIND, ""))
	fatal.On(s.t, os.CopyFS("/tmp/scripts", os.DirFS("testdata/scripts")))
}

// command returns a line of bash that runs in dataDir.
func (s sandbox) command(ctx context.Context, line string) *exec.Cmd {
	command := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", line)
	command.Dir = dataDir
	command.Env = []string{"PATH=/tmp/bin:/tmp/bin/slurm:/tmp/scripts:/usr/bin:/bin", "HOME=/tmp", "TZ=UTC", "MUSTER_AGENT_SOCKET=" + nodeSocket}
	return command
}

func (s sandbox) try(line string) (output string, _ error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	command := s.command(ctx, line)
	command.WaitDelay = time.Second // A child may hold the output open.
	out, err := command.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (s sandbox) run(line string) string {
	s.t.Helper()
	output, err := s.try(line)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", line, err, output)
	}
	return output
}

// start runs a line in the background, with its output in a log.
func (s sandbox) start(logName, line string) {
	s.t.Helper()
	s.run(fmt.Sprintf("{ %s; } >/tmp/%s.log 2>&1 &", line, logName))
}

// await repeats a line until it succeeds.
func (s sandbox) await(line string) {
	s.t.Helper()
	s.retry(line, func() error {
		if output, err := s.try(line); err != nil {
			return fmt.Errorf("%w: %s", err, output)
		}
		return nil
	})
}

func (s sandbox) retry(what string, attempt func() error) {
	s.t.Helper()
	var err error
	if !poll.Until(s.t, patience/4, what, func() bool { err = attempt(); return err == nil }) {
		s.t.Fatalf("%s: %v", what, err)
	}
}

func (s sandbox) printLogsOnFailure() {
	if s.t.Failed() {
		logs, _ := s.try("find /tmp -xdev -name '*.log' -o -name '*.out' | xargs -r tail -n 5") // The failure is reported already.
		s.t.Log(logs)
	}
}
