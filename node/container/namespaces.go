package container

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/container/oci"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// namespace is a file that stands for a Linux namespace.
type namespace struct {
	// Kind is the name of its option in nsenter.
	Kind string `json:"kind"`
	Path string `json:"path"`
}

// unsharable are the namespaces of --container-unshare.
var unsharable = map[apiv1.ContainerNamespace]struct {
	kind      string
	cloneFlag uintptr
}{
	apiv1.ContainerNamespace_CONTAINER_NAMESPACE_NET: {"net", unix.CLONE_NEWNET},
	apiv1.ContainerNamespace_CONTAINER_NAMESPACE_IPC: {"ipc", unix.CLONE_NEWIPC},
	apiv1.ContainerNamespace_CONTAINER_NAMESPACE_UTS: {"uts", unix.CLONE_NEWUTS},
}

// namespacesOf returns the user and mount namespaces of a process, and the unshared ones.
func namespacesOf(pid int, unshared []apiv1.ContainerNamespace) []namespace {
	dir := fmt.Sprintf("/proc/%d/ns/", pid)
	all := []namespace{{"user", dir + "user"}, {"mount", dir + "mnt"}}
	for _, which := range unshared {
		if known, ok := unsharable[which]; ok {
			all = append(all, namespace{known.kind, dir + known.kind})
		}
	}
	return slices.Compact(all)
}

// holdNamespaces opens the namespaces of a container, and replaces their paths by ones that last as long as this process.
func (s *session) holdNamespaces(running *instance) error {
	for _, list := range [][]namespace{running.Tasks, running.Runtime} {
		for i := range list {
			file, err := os.Open(list[i].Path)
			if err != nil {
				return err
			}
			s.held = append(s.held, file)
			list[i].Path = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), file.Fd())
		}
	}
	return nil
}

// enterCommand returns a command that executes its further arguments in namespaces. A Go program cannot enter a user namespace
// itself, because it always has several threads.
func (s *session) enterCommand(namespaces []namespace) []string {
	if len(namespaces) == 0 {
		return nil
	}
	command := []string{s.nsenter, "--preserve-credentials"}
	for _, ns := range namespaces {
		command = append(command, "--"+ns.Kind+"="+ns.Path)
	}
	return append(command, "--")
}

// createNamespaces has the OCI runtime build the container, and holds the namespaces of its process.
func (s *session) createNamespaces(running *instance, top layer, spec *specs.Spec) error {
	cmd, err := s.runtimeCommand(top, spec)
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(s.dir, "runtime.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	ours, theirs, err := newSocketPair()
	if err != nil {
		return err
	}
	defer ours.Close()
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = log, log, []*os.File{theirs}
	if err := errors.Join(cmd.Start(), theirs.Close()); err != nil {
		return explainNamespaceError(err)
	}

	var holdPID int
	if _, err := fmt.Fscanln(ours, &holdPID); err != nil {
		status := cmd.Wait()
		return fmt.Errorf("the container did not start (%v): %s", status, lastOutput(log))
	}
	running.Tasks = namespacesOf(holdPID, s.options.GetUnshare())
	running.Runtime = namespacesOf(cmd.Process.Pid, nil)
	// The tasks need not wait for the runtime's own cleanup, and its result does not concern them.
	s.held = append(s.held, closerFunc(cmd.Wait))
	if err := s.holdNamespaces(running); err != nil {
		return fmt.Errorf("opening the container's namespaces: %w", err)
	}
	return nil
}

func newSocketPair() (ours, theirs *os.File, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("creating a socket for the container: %w", err)
	}
	return os.NewFile(uintptr(fds[0]), "container"), os.NewFile(uintptr(fds[1]), "container"), nil
}

// runtimeCommand writes the bundle, and returns the command that mounts its root and executes the runtime.
func (s *session) runtimeCommand(top layer, spec *specs.Spec) (*exec.Cmd, error) {
	runtime, err := oci.FindRuntime(s.plan.GetRuntime())
	if err != nil {
		return nil, err
	}
	config, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(s.dir, "config.json"), config, 0o600); err != nil {
		return nil, err
	}
	// The step's cgroup is the supervisor's business.
	withoutCgroups := "--rootless=true"
	if oci.IsCrun(runtime) {
		withoutCgroups = "--cgroup-manager=disabled"
	}
	order, err := json.Marshal(mountOrder{Dir: top.dir, Lower: top.lower, Runtime: []string{
		runtime, withoutCgroups, "--root", filepath.Join(s.dir, "runtime"),
		"run", "--bundle", s.dir, "--no-new-keyring", "--preserve-fds", "1", "muster-" + strconv.Itoa(os.Getpid()),
	}})
	if err != nil {
		return nil, err
	}
	cmd := commandInUserNamespace(MountCommand, string(order))
	cmd.Dir = s.dir
	if s.needsAllIDs() {
		return cmd, mapAllIDs(cmd.SysProcAttr)
	}
	return cmd, nil
}

// commandInUserNamespace returns a command that executes this program as root of new user and mount namespaces.
func commandInUserNamespace(args ...string) *exec.Cmd {
	cmd := exec.Command("/proc/self/exe", args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}},
	}
	return cmd
}

func explainNamespaceError(err error) error {
	return explainDenial(fmt.Errorf("creating a user namespace: %w", err), "the node must allow them for ordinary users")
}

// maxQuotedBytes bounds the output of a failed program in an error: a few lines have the cause.
const maxQuotedBytes = 2048

// lastOutput returns the end of a log as one line, without runc's warnings about the cgroups that it was told not to use.
func lastOutput(log *os.File) string {
	var lines []string
	for line := range strings.Lines(subprocess.ReadTail(log, maxQuotedBytes)) {
		if line = strings.TrimSpace(line); line != "" && !strings.Contains(line, "level=warning") {
			lines = append(lines, runcMessage(line))
		}
	}
	if len(lines) == 0 {
		return "it printed nothing"
	}
	return strings.Join(lines, "; ")
}

// runcMessage returns the text of a line of runc's log, and any other line unchanged.
func runcMessage(line string) string {
	_, quoted, _ := strings.Cut(line, " level=error msg=")
	if message, err := strconv.Unquote(quoted); err == nil {
		return message
	}
	return line
}
