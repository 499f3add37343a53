package sandbox

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

const (
	// outerVariable has the namespaces of the supervising process. It is set only inside the sandbox.
	outerVariable = "CHAOS_OUTER_NAMESPACES"
	// cgroupVariable has the name of the sandbox's cgroups.
	cgroupVariable = "CHAOS_CGROUP"
	// initScript is the first process. It stays, because bash reaps orphans and a Go test does not. At the end it gives the
	// processes of its PID namespace a moment to thaw a frozen disk, without which they could never exit.
	initScript = `mount --make-rprivate / && mount -t proc proc /proc && "$@"; status=$?; [ $$ = 1 ] && kill -TERM -1 2>/dev/null && sleep 2; exit $status`
)

// Run calls body inside a sandbox. It must be all that a top-level test does.
func Run(t *testing.T, body func(Cgroup)) {
	t.Helper()
	outer, isInside := os.LookupEnv(outerVariable)
	if !isInside {
		if err := supervise(t); err != nil {
			t.Fatal(err)
		}
		return
	}
	if err := checkIsolation(outer); err != nil {
		t.Fatalf("refusing to inject faults outside a sandbox: %v; unset %s and run `make chaos`", err, outerVariable)
	}
	cgroup, err := locateCgroup(os.Getenv(cgroupVariable))
	if err != nil {
		t.Fatal(err)
	}
	body(cgroup)
}

func supervise(t *testing.T) (err error) {
	if os.Getuid() != 0 {
		return errors.New("namespaces, cgroups and loop devices need root")
	}
	namespaces, err := readNamespaces()
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(t.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	name := fmt.Sprint("muster-chaos-", os.Getpid())
	cgroup, err := locateCgroup(name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cgroup.remove()) }()
	if err := cgroup.create(); err != nil {
		return err
	}

	inner := exec.CommandContext(ctx, "bash", "--norc", "--noprofile", "-c", initScript, "init",
		os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	inner.Env = append(os.Environ(), outerVariable+"="+strings.Join(namespaces, " "), cgroupVariable+"="+name)
	inner.Stdout, inner.Stderr = os.Stdout, os.Stderr
	inner.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID,
		Setpgid:    true,
		Pdeathsig:  syscall.SIGKILL,
	}
	inner.Cancel = func() error { return syscall.Kill(-inner.Process.Pid, syscall.SIGTERM) } // The first process is immune.
	inner.WaitDelay = settleTimeout
	runtime.LockOSThread() // Pdeathsig is sent when the starting thread ends
	defer runtime.UnlockOSThread()
	err = inner.Run()
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	if err != nil {
		return fmt.Errorf("the test in the sandbox: %w", err)
	}
	return nil
}

func readNamespaces() ([]string, error) {
	var namespaces []string
	for _, kind := range []string{"net", "mnt", "pid"} {
		namespace, err := os.Readlink("/proc/self/ns/" + kind)
		if err != nil {
			return nil, err
		}
		namespaces = append(namespaces, namespace)
	}
	return namespaces, nil
}

// checkIsolation fails unless this process is in new namespaces, other than the outer ones.
func checkIsolation(outer string) error {
	namespaces, err := readNamespaces()
	if err != nil {
		return err
	}
	if len(strings.Fields(outer)) != len(namespaces) {
		return errors.New("the outer namespaces are unknown")
	}
	for _, namespace := range namespaces {
		if strings.Contains(outer, namespace) {
			return fmt.Errorf("the namespace %s is shared", namespace)
		}
	}
	if os.Getppid() != 1 {
		return errors.New("the PID namespace is not new")
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return err
	}
	if len(addresses) > 0 {
		return fmt.Errorf("the network namespace has the addresses %v", addresses)
	}
	return nil
}
