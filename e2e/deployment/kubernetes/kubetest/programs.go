package kubetest

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// Program returns the path of a program that .ci/install-kubernetes installs, or skips the test.
func Program(t testing.TB, name string) string {
	t.Helper()
	prefix := cmp.Or(os.Getenv("MUSTER_TEST_KUBERNETES"), "/opt/muster-kubernetes")
	path := filepath.Join(prefix, "bin", name)
	if _, err := os.Stat(path); err != nil {
		t.Skipf("%s is missing: run .ci/install-kubernetes, or set MUSTER_TEST_KUBERNETES to its directory", path)
	}
	return path
}

// Command prepares an installed program, such as helm or kubectl, to talk to this cluster as its administrator.
func (c *Cluster) Command(t testing.TB, program string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(Program(t, program), args...)
	path := filepath.Dir(cmd.Path) + ":/usr/sbin:/usr/bin:/sbin:/bin"
	cmd.Env = []string{"PATH=" + path, "HOME=" + c.Dir, "KUBECONFIG=" + c.Kubeconfig}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// Try runs an installed program with the given input and returns its output. The error quotes its standard error.
func (c *Cluster) Try(t testing.TB, input, program string, args ...string) (string, error) {
	t.Helper()
	cmd := c.Command(t, program, args...)
	var stderr bytes.Buffer
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, &stderr)
	}
	return string(output), err
}

// Kubectl runs kubectl, which must succeed, and returns its output.
func (c *Cluster) Kubectl(t testing.TB, args ...string) string {
	t.Helper()
	return c.mustRun(t, "", "kubectl", args...)
}

// Helm runs helm, which must succeed, and returns its output.
func (c *Cluster) Helm(t testing.TB, args ...string) string {
	t.Helper()
	return c.mustRun(t, "", "helm", args...)
}

// Apply creates or updates the objects of a manifest in a namespace.
func (c *Cluster) Apply(t testing.TB, namespace, manifest string) {
	t.Helper()
	c.mustRun(t, manifest, "kubectl", "apply", "--namespace", namespace, "--server-side", "--force-conflicts", "--validate=false", "--filename=-")
}

func (c *Cluster) mustRun(t testing.TB, input, program string, args ...string) string {
	t.Helper()
	output, err := c.Try(t, input, program, args...)
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return output
}

// StartDaemon runs an installed program until the test ends. Its output goes to PROGRAM.log in Dir, and the end of that log
// is printed if the program exits by itself.
func (c *Cluster) StartDaemon(t testing.TB, program string, args ...string) {
	t.Helper()
	c.StartNamedDaemon(t, program, program, args...)
}

// StartNamedDaemon is StartDaemon with the log NAME.log, for a program that runs several times. kill ends it early.
func (c *Cluster) StartNamedDaemon(t testing.TB, name, program string, args ...string) (kill func()) {
	t.Helper()
	cmd := c.Command(t, program, args...)
	log, err := os.Create(filepath.Join(c.Dir, name+".log"))
	fatal.On(t, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	fatal.On(t, cmd.Start())
	stopping, exited := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(exited)
		err := cmd.Wait()
		select {
		case <-stopping:
		default:
			t.Errorf("%s exited: %v\n%s", name, err, readTail(log.Name()))
		}
	}()
	kill = sync.OnceFunc(func() {
		close(stopping)
		_ = cmd.Process.Kill() // fails only if it has exited
		<-exited
	})
	t.Cleanup(kill)
	return kill
}

// readTail returns the end of a log, which is where a daemon says why it gave up.
func readTail(path string) string {
	const tailBytes = 3000
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return string(text[max(0, len(text)-tailBytes):])
}
