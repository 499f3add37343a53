package containers

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/poll"
	"github.com/muster-hpc/muster/e2e/harness/registry"
	"github.com/muster-hpc/muster/node/run/container/oci"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// patience bounds every wait.
var patience = cluster.Slack(90 * time.Second)

var finalStates = []string{"COMPLETED", "FAILED", "CANCELLED", "TIMEOUT", "NODE_FAIL", "BOOT_FAIL"}

// site is a cluster with a registry.
type site struct {
	*cluster.Cluster
	registry *registry.Registry
}

func newSite(t *testing.T, flags ...string) *site {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("this test makes temporary users: run it as root")
	}
	if err := oci.Check(""); err != nil {
		t.Skipf("this machine runs no containers: %v", err)
	}
	if _, err := exec.LookPath("mksquashfs"); err != nil {
		t.Skip("needs mksquashfs, from squashfs-tools")
	}
	s := &site{registry: registry.Start(t)}
	s.Cluster = cluster.Up(t, append([]string{"--controllers", "1", "--gpus", "0"}, flags...)...)
	check(t, os.Chmod(s.Dir, 0o711)) // Users reach the agents' sockets and their images through it.
	return s
}

// reference names an image in the site's registry.
func (s *site) reference(repositoryAndTag string) string {
	return s.registry.Host + "#" + repositoryAndTag
}

// wantHealthyNodes fails the test if a node is drained or was charged with a failure.
func (s *site) wantHealthyNodes(t *testing.T) {
	t.Helper()
	answer, err := s.For(t).Client().Cluster().ListNodes(t.Context(), &apiv1.ListNodesRequest{})
	check(t, err)
	for _, node := range answer.Nodes {
		if node.Drain || node.LaunchFailures > 0 || len(node.Faults) > 0 {
			t.Errorf("a node is drained or charged: %v", node)
		}
	}
}

// account is a temporary user with a private home directory.
type account struct {
	t          *testing.T
	site       *site
	name, home string
	uid, gid   uint32
}

var accounts atomic.Int32

// newAccount makes a user who has the registry's password.
func (s *site) newAccount(t *testing.T) *account {
	t.Helper()
	a := &account{t: t, site: s, name: fmt.Sprintf("mstrc%d_%d", os.Getpid(), accounts.Add(1))}
	a.home = filepath.Join(s.Dir, a.name)
	run(t, "useradd", "-M", "-U", "-d", a.home, "-s", "/bin/sh", a.name)
	t.Cleanup(func() { run(t, "userdel", "--force", a.name) })
	found, err := user.Lookup(a.name)
	check(t, err)
	uid, err := strconv.ParseUint(found.Uid, 10, 32)
	check(t, err)
	gid, err := strconv.ParseUint(found.Gid, 10, 32)
	check(t, err)
	a.uid, a.gid = uint32(uid), uint32(gid)
	check(t, os.Mkdir(a.home, 0o700))
	check(t, os.Chown(a.home, int(uid), int(gid)))
	a.setPassword(registry.Password)
	return a
}

// in returns the account for a subtest.
func (a *account) in(t *testing.T) *account {
	copied := *a
	copied.t = t
	return &copied
}

func (a *account) setPassword(password string) {
	a.t.Helper()
	a.must(`mkdir -p .config/enroot && printf %s "$1" >.config/enroot/.credentials`, a.site.registry.Credentials(password))
}

// sh runs a script as the user in the home directory, and returns its stdout and stderr.
func (a *account) sh(script string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(a.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "/bin/sh", append([]string{"-c", script, "sh"}, args...)...)
	cmd.Dir, cmd.WaitDelay = a.home, time.Second
	cmd.Env = []string{"HOME=" + a.home}
	for _, variable := range a.site.Env {
		if strings.HasPrefix(variable, "PATH=") || strings.HasPrefix(variable, "MUSTER_") {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: a.uid, Gid: a.gid}}
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (a *account) must(script string, args ...string) string {
	a.t.Helper()
	out, err := a.sh(script, args...)
	if err != nil {
		a.t.Fatalf("%s %q: %v\n%s", script, args, err, out)
	}
	return out
}

// prints fails the test unless a script succeeds with exactly that output.
func (a *account) prints(want, script string, args ...string) {
	a.t.Helper()
	if got := a.must(script, args...); got != want {
		a.t.Errorf("%s %q prints\n%s\nwant\n%s", script, args, got, want)
	}
}

// fails fails the test unless a script fails and names the cause.
func (a *account) fails(cause, script string, args ...string) {
	a.t.Helper()
	if out, err := a.sh(script, args...); err == nil || !strings.Contains(out, cause) {
		a.t.Errorf("%s %q: %v\n%s\nwant a failure with %q", script, args, err, out, cause)
	}
}

// waitFor repeats a script until its output has a text.
func (a *account) waitFor(text, script string, args ...string) {
	a.t.Helper()
	for began, deadline := time.Now(), time.Now().Add(patience); ; poll.Pause(began) {
		out, _ := a.sh(script, args...)
		if strings.Contains(out, text) {
			return
		}
		if time.Now().After(deadline) {
			a.t.Fatalf("%s %q does not print %q:\n%s", script, args, text, out)
		}
	}
}

// waitForEnd returns the final state of a job.
func (a *account) waitForEnd(job string) string {
	a.t.Helper()
	c := a.site.For(a.t)
	c.WaitState(2*patience, job, finalStates...)
	state, _ := c.JobState(job)
	return state
}

func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
	return string(out)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
